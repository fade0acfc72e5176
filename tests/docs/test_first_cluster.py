"""The page on the first cluster works as printed, and so do the README's story and the page on concepts.

Each machine is a home folder and a port on loopback. What cannot be typed as it stands:

- `pipx install .` needs a package index, so the fixture `installed` installs the same wheel with pip.
- `init` and `join` get a name and free ports, and the shortest `--down-after`, to save 20 s.
- `service install` finds stand-ins for systemd, which start the real unit. No cron runs, so the test starts
  the command of the crontab's line with cron's environment.
- A local server takes the place of ntfy.sh, and SIGKILL that of the plug. `tests/hosts/test_forwarding.py`
  has ntfy's own server and a real cut.
"""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
from contextlib import ExitStack

import pytest

from tests.dayfly.cli.receivers import receiver  # noqa: F401 - a fixture
from tests.dayfly.terminals import in_terminal
from tests.doctor import PATIENT_DOCTOR
from tests.processes import ROOT, free_port, wait_until

PAGE = (ROOT / "docs/first-cluster.md").read_text()
STAND_IN = ROOT / "tests/dayfly/cli/service/service_stand_in.py"


def blocks(text, language):
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


def script(path, line):
    path.write_text(f"#!/bin/sh\n{line}\n")
    path.chmod(0o755)


class Machine:
    def __init__(self, home, installed):
        self.home, self.installed, self.port = home, installed, free_port()
        (tools := home / ".local/bin").mkdir(parents=True)
        (tools / "dayfly").symlink_to(installed.programs / "dayfly")
        for tool in ("systemctl", "journalctl", "loginctl"):
            script(tools / tool, f'exec {shlex.join([sys.executable, "-I", str(STAND_IN), tool])} "$@"')
        self.environment = {"HOME": str(home), "PATH": f"{tools}:{os.environ['PATH']}"}

    def type(self, lines, code=0, **environment):
        env = self.environment | environment
        done = subprocess.run(
            ["/bin/sh", "-ec", lines], env=env, cwd=self.home, capture_output=True, text=True, timeout=120
        )
        assert done.returncode == code, (lines, done.stdout, done.stderr)
        return done.stdout

    def shown(self, lines):
        """Return the exit code, and the first line on a terminal without its styles."""
        with in_terminal(["/bin/sh", "-ec", lines], self.environment) as terminal:
            return terminal.finish(), re.sub(r"\x1b\[[\d;]*m|\r", "", terminal.shown).partition("\n")[0]

    def set_up(self, block):
        first, install = block.splitlines()
        addresses = f"--http 127.0.0.1:{self.port} --peer 127.0.0.1:{free_port()}"
        self.type(f"{first} --name {self.home.name} {addresses} --down-after 10s")
        settings = self.home / ".config/dayfly/dayfly.toml"
        if "multicast" not in (text := settings.read_text()):  # `join` passes the setting on
            settings.write_text(f'{text}\nmulticast = "off"\n')
        return self.type(install)

    def faults(self):
        doctor = shlex.join([str(self.installed.programs / "python"), *PATIENT_DOCTOR, "--no-multicast"])
        found = map(json.loads, self.type(doctor).splitlines())
        return [(each["check"], each["level"]) for each in found if each["level"] != "good"]

    def pull_the_plug(self):
        if (file := self.home / "stand-in.pid").exists() and self.type(RUNS) == "yes\n":
            os.kill(int(file.read_text()), signal.SIGKILL)


RUNS = "if systemctl --user is-active dayfly; then echo yes; fi"


def test_the_story_of_the_readme_has_only_lines_of_the_page():
    (story,) = [block for block in blocks((ROOT / "README.md").read_text(), "sh") if "dayfly expect" in block]
    on_the_page = iter("".join(blocks(PAGE, "sh")).splitlines())
    # `in` consumes the iterator, so the order must be the same too.
    assert [line for line in story.splitlines() if line.partition("#")[0].strip() not in on_the_page] == []


@pytest.mark.heavy
def test_three_machines_watch_a_backup_and_a_router_and_report_a_death(installed, receiver, tmp_path):  # noqa: F811
    nas, pi, desk, router = (Machine(tmp_path / name, installed) for name in ("nas", "pi", "desk", "router"))
    page = PAGE.replace("192.168.1.20 192.168.1.21 192.168.1.22", f"{nas.port} {pi.port} {desk.port}")
    page = page.replace("$node:8080", "127.0.0.1:$node")
    page = page.replace("https://ntfy.sh/TOPIC", f"{receiver.origin}/TOPIC")
    install, *placed = blocks(page, "sh")
    assert install == "pipx install .\n"
    places, steps = zip(*(block.split("\n", 1) for block in placed), strict=True)
    init, invite, join, notify, hello, backup, define, report, status, login, status_again = steps
    (revoke,) = re.findall("`(dayfly token revoke .*?)`", page)
    started, fine, down = blocks(page, "text")
    assert [place.split()[-1] for place in places] == [
        each.home.name for each in (nas, nas, pi, nas, pi, nas, nas, router, pi, pi, pi)
    ]

    def rings(text):
        return sum(text in body for _, body in receiver.requests)

    with ExitStack() as stack:
        for each in (nas, pi, desk):
            stack.callback(each.pull_the_plug)
        assert started.splitlines()[-1] in nas.set_up(init)
        wait_until(lambda: router.type(f"curl -s 127.0.0.1:{nas.port}/readyz") == "ready\n", "it is ready")
        # No second machine is there yet to report this one, and no rule would forward the notice.
        assert nas.faults() == [("watched", "warning"), ("notify", "warning")]
        for each in (pi, desk):
            pasted = re.sub("dayfly join .*", nas.type(invite).strip(), join)
            each.set_up(pasted)
        wait_until(
            lambda: len(json.loads(pi.type(f"{status.strip()} || true"))["machines"]) == 3, "all are known"
        )

        nas.type(notify)
        assert len(receiver.requests) == 1
        pi.type(hello)
        wait_until(lambda: rings("hello from the pi"), "the phone has the post")

        script(nas.home / "backup.sh", "echo the disk is gone; exit 2")
        nas.type(backup, code=2)
        wait_until(lambda: rings("the disk is gone"), "the phone has the failure")
        script(nas.home / "backup.sh", "true")
        (line,) = blocks(page, "crontab")
        nas.type(line.split(maxsplit=5)[-1], PATH="/usr/bin:/bin")
        wait_until(lambda: rings("reports again"), "the phone has the recovery")

        report = report.replace("TOKEN", nas.type(define).split()[-1])
        assert router.type(report) == "OK"
        wait_until(lambda: pi.shown(status) == (0, fine.splitlines()[0]), "all is as printed")
        token = pi.type(login).strip()
        assert json.loads(router.type(f"curl -fsS -u :{token} 127.0.0.1:{pi.port}/v1/status"))["ok"]

        nas.pull_the_plug()
        wait_until(lambda: rings("nas is down"), "the phone has the notice")
        assert router.type(report) == "OK"
        assert pi.shown(status_again) == (1, down.splitlines()[0])

        nas.type("systemctl --user start dayfly.service")
        wait_until(lambda: rings("nas is back"), "the phone has the return")
        assert rings("nas is down") == 1

        wait_until(lambda: desk.shown(status)[0] == 0, "all is fine again")
        desk.type(revoke)
        router.type(report, code=22)
        concepts = desk.type("".join(blocks((ROOT / "docs/concepts.md").read_text(), "sh")))
        assert "green" in concepts
