"""Run `dayfly doctor` against real nodes, whose loop lag depends on what else the machine is doing."""

import subprocess
import sys

from tests.dayfly.commands import ENVIRONMENT, Result
from tests.forked import run_forked
from tests.processes import ROOT

LAG_MS = 300_000

PATIENT_DOCTOR = (
    "-c",
    f"from dayfly.cli.doctor import findings; findings.LAG_WARN_MS = findings.LAG_BAD_MS = {LAG_MS}; "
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
    return Result(subprocess.run(command, input=b"", capture_output=True, cwd="/", env=env, timeout=60))


def forked_doctor(*arguments: str) -> Result:
    """Like `patient_doctor`, but quicker. It does not follow its caller into a network namespace."""
    limits = {f"dayfly.cli.doctor.findings.{name}": LAG_MS for name in ("LAG_WARN_MS", "LAG_BAD_MS")}
    command = ["doctor", *arguments]
    return Result(run_forked(command, input=b"", cwd=ROOT, env=ENVIRONMENT, timeout=60, constants=limits))
