"""Run `dayfly` and record where its CPU time goes.

  python profiled_node.py FILE up [OPTION]...

After every 4 ms of CPU time the kernel sends a signal, and the handler notes which functions are running.
This costs a node about 1 %. A tracing profiler would make small functions look more expensive than they are.

When the node is stopped, FILE gets two tables. The first sorts functions by the time spent in their own code.
The second includes the time in the functions that they called.
"""

import atexit
import signal
import sys
from collections import Counter
from pathlib import Path
from types import CodeType, FrameType

# Import the packages of this checkout, even if Dayfly is not installed.
ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT))

from dayfly.cli.main import main  # noqa: E402 - the path comes first

PERIOD_S = 0.004
ROWS = 60
EVENT_LOOP = "unrolled_run"
"""Name of the main function of trio, the library that runs the node's tasks. Everything except the start of
the node runs inside this function."""


def profile(file: Path) -> None:
    """Record from now on which functions of this process need CPU time. Write the result to `file` when the
    process ends."""
    own: Counter[CodeType] = Counter()
    within: Counter[CodeType] = Counter()

    def sample(_: int, frame: FrameType | None) -> None:
        stack: list[CodeType] = []
        while frame is not None:
            stack.append(frame.f_code)
            frame = frame.f_back
        if any(code.co_name == EVENT_LOOP for code in stack):  # leave out imports and the start
            own[stack[0]] += 1
            within.update(set(stack))

    def write() -> None:
        signal.setitimer(signal.ITIMER_PROF, 0)
        file.write_text(_table("in itself", own, own.total()) + _table("within", within, own.total()))

    signal.signal(signal.SIGPROF, sample)
    signal.setitimer(signal.ITIMER_PROF, PERIOD_S, PERIOD_S)
    atexit.register(write)


def _table(name: str, counts: Counter[CodeType], total: int) -> str:
    lines = [f"{name}: {total} samples\n"]
    for code, count in counts.most_common(ROWS):
        where = code.co_filename.removeprefix(f"{ROOT}/").rpartition("/site-packages/")[2]
        share = count * 100 / max(total, 1)
        lines.append(f"{share:6.1f} %  {code.co_qualname}  {where}:{code.co_firstlineno}\n")
    return "".join([*lines, "\n"])


if __name__ == "__main__":
    profile(Path(sys.argv[1]))
    main(sys.argv[2:])
