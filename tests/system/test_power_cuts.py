"""What a node, an inbox or a command has acknowledged survives a power cut, also after a failed sync.

`tests/test_mounts.py` shows that these cuts lose unsynced data.
"""

import os
import signal
import subprocess
from contextlib import contextmanager

import pytest

from tests.dayfly.cli.folders.inboxes import inbox, put, tree  # noqa: F401
from tests.dayfly.commands import ENVIRONMENT, dayfly
from tests.files import MIB, begin_request, folders, noise
from tests.mounts import loop_disk, mounted
from tests.processes import cluster, wait_until
from tests.seeds import seeds
from tests.storage.journal.disk import fill
from tests.system.power_story import TUS, Story

DATA = noise(3_000_000)
KINDS = ["ext4", "xfs"] if os.environ.get("DAYFLY_TEST_LONG") else ["ext4"]


@pytest.fixture
def disk(tmp_path):
    with loop_disk(tmp_path) as disk:
        yield disk


@pytest.fixture
def thin_disk(tmp_path):
    """A disk whose image is on a small file system, as with a virtual machine."""
    (tmp_path / "host").mkdir()
    with mounted(tmp_path / "host", "size=80m") as host, loop_disk(host, megabytes=64) as disk:
        # Only unused blocks may be holes. After a failed write to its own journal, ext4 turns read-only.
        subprocess.run(["fallocate", "--length", "64M", disk.image], check=True)
        subprocess.run(["fstrim", disk.path], check=True)
        yield disk


@contextmanager
def failing(thin_disk):
    """Fill the disk's host, so that writes to new blocks fail."""
    filler = thin_disk.image.with_name("filler")
    thin_disk.settle()
    fill(filler)
    yield
    filler.unlink()


@contextmanager
def node_on(disk):
    with cluster("--data-dir", str(disk.path / "data")) as c:
        yield c.add(multicast=False).wait_ready()


def cut(node, disk):
    node.kill()
    disk.cut()
    node.start().wait_ready()


def begin(node):
    return node.ask("POST", "/v1/uploads?id=a", upload_length=str(len(DATA)), **TUS).headers["location"]


def patch(node, path, start, stop):
    return node.ask("PATCH", path, DATA[start:stop], upload_offset=str(start), **TUS).status


def resume(node, path):
    """Finish the upload, check its bytes, and return the offset at which it went on."""
    offset = int(node.ask("HEAD", path, **TUS).headers["upload-offset"])
    assert patch(node, path, offset, len(DATA)) == 204
    is_right = node.ask("GET", "/v1/files/a").body == DATA  # pytest would take long to show a difference
    assert is_right
    return offset


@contextmanager
def unfinished_patch(node, disk, path, start, *stops):
    """Send pieces in a request that stays open. The kernel keeps a small piece in memory."""
    (folder,) = folders(disk.path / "data")
    with begin_request(node, f"PATCH {path}", content_length=2 * MIB, upload_offset=start, **TUS) as request:
        for stop in stops:
            request.sendall(DATA[start:stop])
            wait_until(lambda stop=stop: (folder / "bytes").stat().st_size == stop, "the piece is written")
            start = stop
        yield


@pytest.mark.heavy
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("seed", seeds(1))
def test_all_that_was_acknowledged_survives_cuts_at_random_moments(tmp_path, seed, kind):
    with loop_disk(tmp_path, kind, megabytes=2048) as disk:
        story = Story(disk, tmp_path, seed)
        try:
            story.start()
            for _ in range(5):
                story.work_and_cut()
                story.start()
        finally:
            story.kill()
            story.node.log.replace(tmp_path / "node.log")
    assert "a part of the node has failed" not in (tmp_path / "node.log").read_text()


def test_an_upload_resumes_at_its_acknowledged_offset(disk):
    with node_on(disk) as node:
        path = begin(node)
        assert (patch(node, path, 0, MIB // 4), patch(node, path, MIB // 4, MIB * 5 // 4)) == (204, 204)
        with unfinished_patch(node, disk, path, MIB * 5 // 4, MIB * 3 // 2, MIB * 5 // 2):
            cut(node, disk)
        assert resume(node, path) == MIB * 5 // 4


@pytest.mark.heavy
def test_a_clean_stop_keeps_the_bytes_of_an_open_request(disk):
    with node_on(disk) as node:
        path = begin(node)
        with unfinished_patch(node, disk, path, 0, MIB // 4):
            node.signal(signal.SIGTERM)
            assert node.process.wait() == 0
        cut(node, disk)
        assert resume(node, path) == MIB // 4


@pytest.mark.heavy
@pytest.mark.parametrize(("stop", "then_cut"), [(2 * MIB, False), (2 * MIB, True), (len(DATA), False)])
def test_an_upload_goes_back_to_its_synced_bytes_after_a_failed_sync(thin_disk, stop, then_cut):
    with node_on(thin_disk) as node:
        path = begin(node)
        assert patch(node, path, 0, 100_000) == 204
        with failing(thin_disk):
            assert patch(node, path, 100_000, stop) == 507
        if then_cut:
            cut(node, thin_disk)
        assert resume(node, path) == 100_000
        cut(node, thin_disk)
        is_right = node.ask("GET", "/v1/files/a").body == DATA
        assert is_right


@pytest.mark.heavy
def test_posts_after_a_failed_sync_are_safe(thin_disk):
    def post(id):
        return node.ask("PUT", f"/v1/records/{id}", f"{id:.<800}").status

    ids = [f"{when}/{number}" for when in ("before", "after") for number in range(30)]
    with node_on(thin_disk) as node:
        assert {post(id) for id in ids[:30]} == {201}
        with failing(thin_disk):
            assert post("meanwhile") == 507
        wait_until(lambda: post("meanwhile") == 200, "the node saves records again")
        assert {post(id) for id in ids[30:]} == {201}
        cut(node, thin_disk)
        assert {each["id"] for each in node.listing()} >= {*ids, "meanwhile"}


@pytest.mark.heavy
def test_an_inbox_still_knows_its_files(disk, inbox, monkeypatch):  # noqa: F811
    monkeypatch.setitem(ENVIRONMENT, "XDG_STATE_HOME", str(disk.path / "state"))
    box = disk.path / "box"
    with cluster() as c:
        node = c.add(multicast=False).wait_ready()
        with inbox(node, box) as running:
            put(node, "prices.csv", b"v1")
            running.has("prices.csv", b"v1")
            disk.settle()
            put(node, "prices.csv", b"v2")
            put(node, "unwanted", b"x")
            running.has("prices.csv", b"v2")
            running.has("unwanted", b"x")
            (box / "unwanted").unlink()
        disk.cut()
        with inbox(node, box):
            put(node, "prices.csv", b"v3")
            wait_until(lambda: any(f.read_bytes() == b"v3" for f in box.glob("prices*")), "v3 is saved")
        assert {name: data for name, data in tree(box).items() if name[0] != "."} == {"prices.csv": b"v3"}


def test_a_new_key_is_on_the_disk(disk):
    key = disk.path / "cluster.key"
    assert dayfly("keygen", "-o", str(key)).code == 0
    text = key.read_text()
    disk.cut(commit=False)
    assert key.read_text() == text
