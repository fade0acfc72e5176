"""`dayfly inbox` as a process, with real nodes. test_inbox_folder.py has the crashes at chosen moments."""

import io
import json
import os
import random
import shutil
import threading

import pytest

from dayfly.cli.folders.inbox_run import QUICK_BYTES_MAX
from dayfly.client import Client
from tests.dayfly.cli.folders.inboxes import inbox, put, tree  # noqa: F401 - a fixture
from tests.dayfly.commands import dayfly
from tests.mounts import mounted
from tests.processes import cluster, wait_until
from tests.relay import relay_to
from validator.manifest import FILE_TYPE, Manifest

# ruff: noqa: F811


@pytest.fixture(scope="module")
def node():
    with cluster() as nodes:
        yield nodes.add(multicast=False).wait_ready()


def test_a_prefix_selects_a_file_by_its_name_too(node, inbox, tmp_path):
    client = Client(node.url)
    client.send(io.BytesIO(b"1"), id="named/1", attributes={"series": "sub/a.txt"})
    client.send(io.BytesIO(b"2"), id="named/2", attributes={"series": "other/a.txt"})
    put(node, "named/sub/b.txt", b"3")
    with inbox(node, tmp_path / "box", "--prefix", "named/sub/") as running:
        wait_until(lambda: running.out.read_text().count("\n") == 2, "two are saved")
    assert tree(tmp_path / "box") == {"named/sub/a.txt": b"1", "named/sub/b.txt": b"3"}


@pytest.mark.heavy
def test_it_saves_files_and_respects_the_user_across_a_kill(node, inbox, tmp_path):
    box = tmp_path / "box"
    for name in ("kept", "changed", "deleted", "sub/deep/z.txt"):
        put(node, f"life/{name}", b"1")
    put(node, "elsewhere", b"1")
    node.post("a text", "life/text")
    with inbox(node, box, "--prefix", "life/") as running:
        put(node, "life/empty", b"")
        wait_until(lambda: running.out.read_text().count("\n") == 5, "five are saved")
        assert {json.loads(line)["path"] for line in running.out.read_text().splitlines()} == {
            str(box / path) for path in tree(box)
        }
        for state in (os.environ["XDG_STATE_HOME"], str(tmp_path / "of-another-user")):
            second = dayfly("inbox", str(box), "--node", node.url, XDG_STATE_HOME=state)
            assert second.code == 1
            assert "another inbox uses" in second.err
    (box / "life/changed").write_bytes(b"u")
    (box / "life/own.txt").write_bytes(b"u")
    (box / "life/deleted").unlink()
    (box / "life/kept").chmod(0o600)
    for name in ("kept", "changed", "own.txt"):
        put(node, f"life/{name}", b"2")
    with inbox(node, box, "--prefix", "life/") as running:
        running.says("saved as life/changed (2), because life/changed was changed here")
        running.says("saved as life/own (2).txt, because another file has the name life/own.txt")
        running.has("life/kept", b"2")
        put(node, "life/changed", b"3")
        running.has("life/changed (2)", b"3")
        running.process.terminate()
        assert running.process.wait() == 0
    assert (box / "life/kept").stat().st_mode & 0o777 == 0o600
    assert tree(box / "life") == {
        "kept": b"2",
        "changed": b"u",
        "changed (2)": b"3",
        "own.txt": b"u",
        "own (2).txt": b"2",
        "sub/deep/z.txt": b"1",
        "empty": b"",
    }
    shutil.rmtree(box)
    with inbox(node, box, "--prefix", "life/") as running:
        running.has("life/deleted", b"1")


@pytest.mark.heavy
def test_a_deleted_file_comes_back_after_a_retraction_and_not_with_a_renewal(node, inbox, tmp_path):
    box, client = tmp_path / "box", Client(node.url)
    for name in ("retracted", "renewed"):
        put(node, f"back/{name}", b"1")
    with inbox(node, box, "--prefix", "back/") as running:
        wait_until(lambda: running.out.read_text().count("\n") == 2, "both are saved")
        shutil.rmtree(box / "back")
        client.post(
            client.get("back/renewed").raw, attributes={"type": FILE_TYPE, "series": "renewed"}, id="back/2"
        )
        assert node.ask("DELETE", "/v1/files/back%2Fretracted").status == 200
        put(node, "back/retracted", b"1")
        running.has("back/retracted", b"1")
    assert os.listdir(box / "back") == ["retracted"]


@pytest.mark.heavy
def test_a_folder_keeps_its_names_times_and_private_modes(node, inbox, tmp_path):
    source, box = tmp_path / "Cafe\u0301", tmp_path / "box"
    long = "папка номер один/" * 12 + "отчёт.txt"
    modes = {long: 0o600, "\u200fא.sh": 0o750} | {f"many/{number}": 0o400 for number in range(20)}
    for name, mode in modes.items():
        (source / name).parent.mkdir(parents=True, exist_ok=True)
        (source / name).write_text(name)
        (source / name).chmod(mode)
        os.utime(source / name, (0, 1_500_000_000))
    put(node, "Cafeteria/x", b"1")
    assert dayfly("send", str(source), "--node", node.url).code == 0
    with inbox(node, box, "--prefix", "Caf\xe9/") as running:
        wait_until(lambda: running.out.read_text().count("\n") >= len(modes), "all are saved")
    assert tree(box) == {f"{source.name}/{name}".replace("\u200f", ""): name.encode() for name in modes}
    for path in tree(box):
        status = (box / path).stat()
        assert (status.st_mode & 0o777, status.st_mtime) == (0o640 if ".sh" in path else 0o600, 1_500_000_000)


@pytest.mark.heavy
def test_generated_ids_get_the_name_of_the_file(node, inbox, tmp_path):
    with inbox(node, tmp_path / "box") as running:
        for data, path in (
            (b"\0a", "cam/door.jpg"),
            (b"\0b", "cam/door (2).jpg"),
            (b"\0a", "cam/door (3).jpg"),
        ):
            assert node.ask("PUT", "/cam", data, filename="door.jpg").status == 200
            running.has(path, data)
        assert node.ask("POST", "/v1/files?name=scan.pdf", b"pdf").status == 201
        running.has("scan.pdf", b"pdf")
        Client(node.url).send(io.BytesIO(b"x"), id="cam/Dockerfile12", name="other")
        running.has("cam/Dockerfile12", b"x")


@pytest.mark.heavy
def test_nothing_outside_is_touched(node, inbox, tmp_path):
    box, outside = tmp_path / "home/box", tmp_path / "home/outside"
    box.mkdir(parents=True)
    outside.mkdir()
    (outside / "file").write_bytes(b"u")
    (box / "link").symlink_to(outside)
    (box / "file-link").symlink_to(outside / "file")
    (box / "dangling").symlink_to(outside / "new")
    os.mkfifo(box / "pipe")
    reasons = {
        "../x": "not saved: its path has the part '..'",
        f"{outside}/etc/x": "not saved: its path is absolute",
        "a//b": "not saved: its path has an empty part",
        "C:x": "not saved: its path begins with a drive",
        "link/x": "not saved yet: link is a symbolic link",
        "file-link": "saved as file-link (2), because file-link is a symbolic link",
        "dangling": "saved as dangling (2), because dangling is a symbolic link",
        "pipe": "saved as pipe (2), because pipe is a device, pipe or socket",
        "one/x": "saved as one (2)/x, because a file has the name of its folder",
        "two": "saved as two (2), because two is a folder",
    }
    with inbox(node, box) as running:
        for name in ("one", "two/x"):
            put(node, name, b"1")
            running.has(name, b"1")
        for name in reasons:
            Client(node.url).send(io.BytesIO(b"1"), id=name, name="x")
        for name, reason in reasons.items():
            running.says(f"{name}: {reason}")
        (box / "link").unlink()
        running.has("link/x", b"1")
        wait_until(lambda: not list(box.rglob(".dayfly-*")), "no download is left")
    assert sorted(os.listdir(box.parent)) == ["box", "outside"]
    assert (os.listdir(outside), tree(outside)) == (["file"], {"file": b"u"})


def test_a_full_disk_is_reported_and_outwaited(node, inbox, tmp_path):
    (disk := tmp_path / "disk").mkdir()
    big = random.Random(1).randbytes(2 << 20)
    with mounted(disk, "size=3m"):
        (disk / "filler").write_bytes(big)
        put(node, "full/sub/big", big)
        put(node, "full/small", b"1")
        with inbox(node, disk / "box", "--prefix", "full/") as running:
            running.says("full/sub/big: not saved yet: the disk has no room")
            running.has("full/small", b"1")
            assert os.listdir(disk / "box/full") == ["small"]
            (disk / "filler").unlink()
            running.has("full/sub/big", big)


@pytest.mark.heavy
def test_files_without_a_source_hold_up_no_other(node, inbox, tmp_path):
    for number in range(20):
        manifest = Manifest("x", 5, "text/plain", f"{number:064x}").text()
        Client(node.url).post(manifest, id=f"lost/{number}", attributes={"type": FILE_TYPE})
    put(node, "lost/here", b"1")
    put(node, "lost/large", large := b"x" * (17 << 20))
    with inbox(node, tmp_path / "box", "--prefix", "lost/") as running:
        running.has("lost/here", b"1")
        running.has("lost/large", large)
        running.says("lost/0: not saved yet: no connected node has all of it")
    assert sorted(path.name for path in tmp_path.glob("box/lost/[!.]*")) == ["here", "large"]


@pytest.mark.heavy
def test_it_goes_on_after_kills_in_a_download_with_a_limited_token(inbox, tmp_path):
    box, big = tmp_path / "box", random.Random(2).randbytes(QUICK_BYTES_MAX * 3 // 2)
    key = str(tmp_path / "cluster.key")
    assert dayfly("keygen", "-o", key).code == 0
    with cluster("--data-dir", str(tmp_path / "data"), "--private", "--key-file", key) as nodes:
        node = nodes.add(multicast=False).wait_ready()
        made = dayfly("token", "add", "box", "--read", "in/", "--node", node.url)
        assert made.code == 0, made.err
        token = "--token", made.out.strip()
        (tmp_path / "big").write_bytes(big)
        for id in ("in/big", "out/big"):
            assert dayfly("send", str(tmp_path / "big"), "--id", id, "--node", node.url).code == 0
        with relay_to(node.port) as relay:
            killed = threading.Event()
            relay.cut_at(len(big) // 3, killed.wait)  # holds the download, so it cannot end before the kill
            with inbox(relay, box, *token):
                wait_until(lambda: relay.cuts and any(box.glob("in/*.part")), "the download is under way")
            killed.set()
        assert not (box / "in/big").exists()
        with inbox(node, box, *token) as running:
            running.says("saving files")
            node.kill()
            running.says("no node answers")
            node.start().wait_ready()
            assert dayfly("send", "--id", "in/late", "--node", node.url, stdin=b"1").code == 0
            running.has("in/late", b"1")
            running.has("in/big", big)
    assert sorted(tree(box)) == ["in/big", "in/late"]
