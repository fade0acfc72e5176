"""A stand-in for `systemctl --user`, `loginctl` and `launchctl`, which really starts the unit or agent."""

import fcntl
import os
import plistlib
import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path

HOME = Path(os.environ["HOME"])
PID, JOURNAL, ENABLED = (HOME / name for name in ("stand-in.pid", "journal", "enabled"))
UNITS = HOME / ".config/systemd/user"


def runs():
    with PID.open("a") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def start(command, environment, log):
    with PID.open("w") as pid, open(log, "ab") as output:
        fcntl.flock(pid, fcntl.LOCK_EX)  # the child inherits the lock
        process = subprocess.Popen(
            command,
            env={"HOME": str(HOME), **environment},
            cwd="/",
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            pass_fds=[pid.fileno()],
            start_new_session=True,
        )
        pid.write(str(process.pid))


def stop():
    if runs():
        os.kill(int(PID.read_text()), signal.SIGTERM)
    while runs():
        time.sleep(0.05)


def systemctl(user, verb, *rest):
    assert user == "--user"
    if (HOME / "no-session").exists():
        sys.exit("Failed to connect to bus: No medium found")
    if verb == "start":
        lines = [
            line.replace("%%", "%").partition("=") for line in (UNITS / rest[0]).read_text().splitlines()
        ]
        (command,) = [shlex.split(value.replace("$$", "$")) for key, _, value in lines if key == "ExecStart"]
        variables = [shlex.split(value)[0].split("=", 1) for key, _, value in lines if key == "Environment"]
        start(command, dict(variables), JOURNAL)
    elif verb == "stop":
        stop()
    elif verb == "is-active":
        sys.exit(0 if runs() else 3)
    elif verb == "enable":
        ENABLED.touch()
    elif verb == "disable":
        ENABLED.unlink()


def launchctl(verb, target, *rest):
    if (HOME / "no-session").exists():
        sys.exit("Domain does not support specified action")
    if verb == "bootstrap":
        ENABLED.touch(exist_ok=False)
        agent = plistlib.loads(Path(rest[0]).read_bytes())
        start(agent["ProgramArguments"], agent["EnvironmentVariables"], agent["StandardErrorPath"])
    elif verb == "bootout":
        stop()
        ENABLED.unlink()
    elif verb == "print" and target.endswith(("/dayfly", "/dayfly-inbox")):
        print(f"\tpid = {PID.read_text()}" if runs() else "\tstate = not running")
        sys.exit(0 if ENABLED.exists() else 113)


def journalctl(*arguments):
    print(JOURNAL.read_text())


def loginctl(verb, user, *rest):
    assert user == str(os.geteuid())
    if verb == "show-user":
        print("Linger=yes" if (HOME / "lingers").exists() else "Linger=no")
    elif (HOME / "no-polkit").exists():
        sys.exit("Could not enable linger: Access denied")
    else:
        assert (verb, *rest) == ("enable-linger", "--no-ask-password")
        (HOME / "lingers").touch()


globals()[sys.argv[1]](*sys.argv[2:])
