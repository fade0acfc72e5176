"""Entry point of `dayfly` and `python -m dayfly`.

Imports are deferred, so that Ctrl-C during an import prints no traceback.
"""

import gc
import os
import sys


def main() -> None:
    gc.disable()  # imports make many objects and little garbage; `run_command` turns it on again
    try:
        if os.getpid() == 1:
            _end_on_sigterm()
        from node.system import prepare_streams

        prepare_streams()
        if sys.argv[1:2] == ["health"]:
            from dayfly.cli.health import run_health

            run_health(sys.argv[2:])
        from dayfly.cli.main import main as run_command

        run_command()
    except KeyboardInterrupt:
        sys.exit(130)  # 128 + SIGINT
    finally:
        gc.freeze()  # spares the collections at exit; streams are still flushed, and `atexit` still runs


def _end_on_sigterm() -> None:
    """Stand in for the signal's default action, which Linux denies to the first process of a container."""
    import signal

    # Python would ignore a SystemExit that is raised in a finalizer or in a callback of the import system.
    signal.signal(signal.SIGTERM, lambda number, _: os._exit(128 + number))


if __name__ == "__main__":
    main()
