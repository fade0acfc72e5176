"""Folders and their indexes pass between this release and the last one."""

import os
import subprocess
import sys

import pytest

from tests.dayfly.commands import ENVIRONMENT, dayfly
from tests.processes import ROOT, cluster
from tests.releases.wheels import unpack


def described(root):
    return {
        path.relative_to(root): (
            path.stat().st_mode,
            path.stat().st_mtime_ns // 1_000_000,
            path.is_file() and path.read_bytes(),
        )
        for path in (root, *root.rglob("*"))
    }


def git(folder, *arguments):
    identity = ("-c", "user.name=a", "-c", "user.email=a@example.org")
    environment = {name: text for name, text in os.environ.items() if not name.startswith("GIT_")}
    subprocess.run(["git", *identity, *arguments], cwd=folder, env=environment, check=True)


@pytest.mark.heavy
def test_a_repository_and_its_index_outlast_a_stay_on_the_last_release(tmp_path):
    old, source = unpack(tmp_path / "old"), tmp_path / "repo"
    source.mkdir()
    (source / "draft").write_text("a key")
    (source / "draft").chmod(0o600)
    for command in ("init -q --template=", "add .", "commit -qm first", "gc -q"):
        git(source, *command.split())
    with cluster() as c:
        first = c.add("--data-dir", str(tmp_path / "first"))
        c.code = old
        second = c.add("--data-dir", str(tmp_path / "second"))
        c.wait_linked()
        assert dayfly("send", str(source), DAYFLY_NODE=first.url).code == 0
        (source / "draft").rename(source / "final")
        assert dayfly("send", str(source), DAYFLY_NODE=first.url).code == 0
        first.kill()
        for route in ("records", "files"):
            assert {each["id"][:5] for each in second.get(f"/v1/{route}")[route]} == {"repo/"}
        (tmp_path / "plain").mkdir()
        (tmp_path / "plain/a").write_text("a")
        sending = ("send", tmp_path / "plain", "--node", second.url, "--wait", "1")
        command = [sys.executable, "-m", "dayfly", *sending]
        subprocess.run(command, cwd=old, env=ENVIRONMENT | {"PYTHONPATH": str(old)}, check=True)
        second.kill()
        second.code = ROOT
        second.start().wait_ready()
        for name in ("repo", "plain"):
            got = dayfly("get", f"{name}/", "-o", str(tmp_path / "copy" / name), DAYFLY_NODE=second.url)
            assert (got.code, got.err) == (0, "")
    assert (tmp_path / "copy/plain/a").read_text() == "a"
    assert described(tmp_path / "copy/repo") == described(source)
    git(tmp_path / "copy/repo", "fsck", "--strict")
