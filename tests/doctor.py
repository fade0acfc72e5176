"""Run `dayfly doctor` against real nodes, whose loop lag depends on what else the machine is doing."""

import subprocess
import sys

from tests.dayfly.commands import ENVIRONMENT, Result
from tests.processes import ROOT

PATIENT_DOCTOR = (
    "-c",
    "from dayfly.cli.doctor import findings; findings.LAG_WARN_MS = findings.LAG_BAD_MS = 300_000; "
    "from dayfly.__main__ import main; main()",
    "doctor",
)
"""Python's arguments for a doctor that allows as much lag as a test may last.

`test_levels_change_at_their_limits` checks the real limits, with the lag passed in.
"""


def patient_doctor(*arguments: str, **environment: str) -> Result:
    """Like `dayfly("doctor", ...)`, with the limits of `PATIENT_DOCTOR`."""
    command = [sys.executable, *PATIENT_DOCTOR, *arguments]
    env = ENVIRONMENT | environment
    return Result(subprocess.run(command, input=b"", capture_output=True, cwd=ROOT, env=env, timeout=60))
