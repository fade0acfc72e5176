"""The command as process 1 of a container, for which Linux has no default actions of signals."""

import signal
import subprocess
import sys

import pytest

from tests.foreign import need
from tests.processes import ROOT

SIGTERM_DURING_IMPORTS = """
import os, signal, sys
from dayfly.__main__ import main

def terminate(event, arguments):
    if event == "import" and arguments[0] == "click":
        os.kill(os.getpid(), signal.SIGTERM)

sys.addaudithook(terminate)
main()
"""


@pytest.mark.heavy
def test_a_sigterm_during_the_imports_ends_it() -> None:
    need("unshare")
    as_first = ["unshare", "--pid", "--kill-child"]
    if subprocess.run([*as_first, "true"], capture_output=True, check=False).returncode:
        pytest.skip("a PID namespace needs root")
    command = [*as_first, sys.executable, "-c", SIGTERM_DURING_IMPORTS, "up", "--print-config"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (128 + signal.SIGTERM, "", "")
