"""Entry point of `dayfly` and `python -m dayfly`.

Imports are deferred, so that Ctrl-C during an import prints no traceback.
"""

import sys


def main() -> None:
    try:
        from node.system import prepare_streams

        prepare_streams()
        if sys.argv[1:2] == ["health"]:
            from dayfly.cli.health import run_health

            run_health(sys.argv[2:])
        from dayfly.cli.main import main as run_command

        run_command()
    except KeyboardInterrupt:
        sys.exit(130)  # 128 + SIGINT


if __name__ == "__main__":
    main()
