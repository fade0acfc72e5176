"""A node that a demo has started ends when the demo is killed, even if the node is suspended."""

import signal
import subprocess
import sys

import pytest

from tests.dayfly.demos import demo_environment, is_alive
from tests.processes import wait_until

# The child has its own session. Otherwise the kernel would wake suspended children of a dead process anyway.
CHILD = """
import os, signal
from node.system import die_with_parent
assert die_with_parent()
print(os.getpid(), flush=True)
os.kill(os.getpid(), signal.SIGSTOP)
signal.pause()
"""
PARENT = """
import subprocess, sys
subprocess.Popen([sys.executable, "-c", sys.argv[1]], start_new_session=True).wait()
"""


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux offers this")
def test_a_stopped_child_dies_with_its_parent() -> None:
    """The kernel kills the child when its parent dies."""
    with subprocess.Popen(
        [sys.executable, "-c", PARENT, CHILD], env=demo_environment(), stdout=subprocess.PIPE, text=True
    ) as parent:
        assert parent.stdout is not None
        child = int(parent.stdout.readline())
        assert is_alive(child)
        parent.send_signal(signal.SIGKILL)
        wait_until(lambda: not is_alive(child), "the child is gone")
