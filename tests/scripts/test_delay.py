"""The script that runs tests with injected delays."""

import json
import subprocess
import sys

import pytest

from tests.processes import ROOT

PROBE = """
import json, os, socket, sqlite3, sitecustomize, threading, trio

def log():
    thread = threading.Thread(target=os.write, args=(2, b""), name="log")
    thread.start()
    thread.join()

def delays(action):
    slept = []
    sitecustomize.sleep = slept.append
    action()
    return slept

def job():
    sitecustomize.PLAN["places"] = ["threads"]  # how often the loop uses its own sockets varies
    trio.run(lambda: trio.to_thread.run_sync(int))

near, far = socket.socketpair()
print(json.dumps({
    "socket": delays(lambda: near.send(b"x")),
    "disk": delays(lambda: sqlite3.connect(":memory:").execute("select 1")),
    "thread and log": delays(log),
    "thread and job": delays(job),
}))
"""

TEST = f"""
import subprocess, sys

def test_child():
    subprocess.run([sys.executable, "-c", {PROBE!r}], env={{"PYTHONPATH": "elsewhere"}}, check=True)
    assert False
"""


@pytest.mark.heavy
def test_delays_reach_a_child_and_follow_from_the_seed(tmp_path):
    """The child's environment is replaced, as a node's is. The first seed that fails ends the run."""
    (tmp_path / "test_child.py").write_text(TEST)

    def delays(seed):
        command = [sys.executable, ROOT / "scripts/delay.py", "--seed", seed, "--seeds", "2", "--share", "1"]
        command += ["--longest", "0.001", "-qs", "--tb=no", "--disable-plugin-autoload"]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
        assert done.returncode == 1, done.stdout + done.stderr
        assert f"--seed {seed}" in done.stderr
        (line,) = [line for line in done.stdout.splitlines() if line.startswith("{")]
        return json.loads(line)

    first = delays("7")
    counts = {place: len(slept) for place, slept in first.items()}
    assert counts == {"socket": 1, "disk": 1, "thread and log": 2, "thread and job": 2}
    assert delays("7") == first
    assert delays("8") != first
