"""Run tests with seeded random delays in sockets, threads, the log and the disk, to find races.

    .venv/bin/python scripts/delay.py --seeds 5 tests/system/test_receipts.py -x

Other arguments go to pytest. The delays also reach the nodes and commands that the tests start
(`scripts/delays/sitecustomize.py`). A seed fixes each process's series of delays, but not how the system
schedules the processes, so a failure may need several runs to come back.
"""

import argparse
import json
import os
import subprocess
import sys
from pathlib import Path

INJECTOR = Path(__file__).resolve().parent / "delays"
PLACES = ("sockets", "threads", "log", "disk")


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter, allow_abbrev=False
    )
    parser.add_argument("--seed", type=int, default=0, help="the first seed (default: 0)")
    parser.add_argument("--seeds", type=int, default=1, help="how many seeds to run (default: 1)")
    parser.add_argument("--share", type=float, default=0.05, help="share of calls delayed (default: 0.05)")
    parser.add_argument("--longest", type=float, default=0.2, help="the longest delay in s (default: 0.2)")
    parser.add_argument("--only", action="append", choices=PLACES, help="delay only this; may be repeated")
    options, for_pytest = parser.parse_known_args()
    if options.seeds < 1 or not 0 < options.share <= 1 or not options.longest > 0:
        parser.error("--seeds and --longest must be above 0, and --share above 0 and at most 1")

    path = os.pathsep.join(filter(None, [str(INJECTOR), os.environ.get("PYTHONPATH")]))
    plan = {"share": options.share, "longest_s": options.longest, "places": options.only or PLACES}
    for seed in range(options.seed, options.seed + options.seeds):
        print(f"== seed {seed}", flush=True)
        environment = os.environ | {"PYTHONPATH": path, "INJECTED_DELAYS": json.dumps(plan | {"seed": seed})}
        if code := subprocess.call([sys.executable, "-m", "pytest", *for_pytest], env=environment):
            print(f"== seed {seed}: FAILED; repeat it with --seed {seed}", file=sys.stderr)
            return code
    return 0


if __name__ == "__main__":
    sys.exit(main())
