"""A service starts on a disk that takes no more writes, and a failed start shows its own error."""

import os
import subprocess

import pytest

from dayfly.cli.service import managers
from dayfly.cli.service.node_service import node_manager
from dayfly.cli.service.presence import present, running_pid
from dayfly.cli.service.texts import ServiceError
from tests.foreign import need
from tests.forked import COMMAND
from tests.mounts import loop_disk, mounted
from tests.processes import ROOT, NodeProcess, free_port
from tests.programs import running
from tests.storage.journal.disk import fill
from tests.system.durable import wait_answers

# Without this capability, root is an ordinary user to ext4 once another user owns the reserved blocks.
ORDINARY = ("setpriv", "--bounding-set=-sys_resource")


@pytest.mark.heavy
def test_the_service_starts_on_a_disk_that_is_full_into_its_reserved_blocks(tmp_path, monkeypatch):
    with loop_disk(tmp_path, megabytes=32) as disk:
        monkeypatch.setenv("XDG_STATE_HOME", str(disk.path / "state"))
        monkeypatch.setenv("XDG_DATA_HOME", str(disk.path / "share"))
        monkeypatch.setenv("PYTHONPATH", str(ROOT))
        node = NodeProcess([], free_port(), log=tmp_path / "log")
        up = ["up", "--http", str(node.port), "--multicast", "off", "--data-dir", disk.path / "data"]
        for is_full in (False, True):
            if is_full:
                fill(disk.path / "filler")
                subprocess.run(["mount", "-o", "remount,resuid=1", disk.path], check=True)
            with node.log.open("w") as log:
                command = [*ORDINARY, *COMMAND, "service", "run", "dayfly", *up]
                node.process = subprocess.Popen(command, stdout=log, stderr=log)
            try:
                wait_answers(node)
                if not is_full:
                    node.post("kept")
                assert (running_pid("dayfly"), node.records) == (node.pid, 1)
            finally:
                node.kill()


@pytest.mark.parametrize(("trouble", "old_pid"), [("full", b""), ("full", None), ("read-only", b"1\n")])
def test_a_service_runs_without_a_pid_if_it_cannot_write_one(tmp_path, monkeypatch, trouble, old_pid):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with mounted(tmp_path, "size=64k"):
        if old_pid is not None:
            (tmp_path / "dayfly").mkdir()
            (tmp_path / "dayfly/dayfly.pid").write_bytes(old_pid)
        if trouble == "full":
            fill(tmp_path / "filler")
        else:
            subprocess.run(["mount", "-o", "remount,ro", tmp_path], check=True)
        with present("dayfly"):
            subprocess.run(["mount", "-o", "remount,rw", tmp_path], check=True)  # for `running_pid`
            assert running_pid("dayfly") is None


def test_a_longer_pid_is_replaced_and_a_second_service_is_refused(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr("dayfly.cli.service.presence.LOCK_TRIES", 1)
    (tmp_path / "dayfly").mkdir()
    (tmp_path / "dayfly/dayfly.pid").write_text("123456789012\n")
    with present("dayfly"):
        with pytest.raises(ServiceError, match="runs already"), present("dayfly"):
            pass
        assert running_pid("dayfly") == os.getpid()


@pytest.mark.heavy
def test_the_real_journal_gives_the_last_lines_of_this_start(monkeypatch):
    """No systemd runs here, so the lines are selected by a tag instead of by the unit."""
    need("/lib/systemd/systemd-journald", "unshare", "nsenter")
    if subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode:
        pytest.skip("a journal of its own needs root")
    own = """mount -t tmpfs none /run && mount -t tmpfs none /var/log || exit
        systemd-id128 new > /run/id && mount --bind /run/id /etc/machine-id
        /lib/systemd/systemd-journald &
        until systemd-cat -t test echo begun && journalctl -t test | grep -q begun; do sleep 0.1; done
        journalctl -f -o cat -t test"""
    run = managers._run

    def run_inside(program, *arguments, **options):
        if program == "journalctl":
            return run(*inside, program, "-t", "test", *arguments[3:], **options)
        return None

    monkeypatch.setattr(managers, "_run", run_inside)
    with running("unshare", "--mount", "sh", "-c", own) as journal:
        journal.wait_for("begun")
        inside = ("nsenter", "--mount", "--target", str(journal.process.pid))
        for lines in ([f"line {number}" for number in range(9)], ["there is no setting"], ["a bad ttl"]):
            manager = node_manager()
            manager.start()
            subprocess.run([*inside, "systemd-cat", "-t", "test", "printf", r"%s\n", *lines], check=True)
            journal.wait_for(lines[-1])
            assert manager.last_lines() == lines[-6:]
