"""A second node fetches small files in batches, and announces only what is verified and on its disk."""

import errno
from contextlib import asynccontextmanager

import pytest

from cluster.files.availability import COMPLETE, NO_ROOM
from node.admission import PostedRecord
from node.apps.files.copies import Copies
from storage.files import save_whole
from tests.cluster.peer import config, running, until
from tests.node.apps.files.machine import Machine, read, upload
from validator.manifest import FILE_TYPE, Manifest

DATA = {f"d/{number}": b"%d" % number * number for number in range(20)}


@pytest.fixture(autouse=True)
def temporary(tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))


@asynccontextmanager
async def pair(**settings):
    """Yield a node that has all files before a second one joins it, and that one."""
    async with running(config(("files", "all"), ("encoders", "0"))) as first:
        await first.uploads.opened.wait()
        for id, data in DATA.items():
            await upload(first, id, data)
        flags = {"files": "all", "encoders": "0", "join": f"127.0.0.1:{first.cluster.port}"} | settings
        async with running(config(*flags.items())) as second:
            yield first, second


def count(node, state=COMPLETE):
    return node.files.view().states.get(state, 0)


@pytest.mark.heavy
async def test_a_batch_that_fails_is_not_announced_and_comes_again(monkeypatch, tmp_path):
    sizes, is_full = [], True

    def save(blobs):
        sizes.append(len(blobs))
        if is_full:
            raise OSError(errno.ENOSPC, "No space left on device")
        save_whole(blobs)

    monkeypatch.setattr("node.apps.files.copies.save_whole", save)
    monkeypatch.setattr("node.apps.files.files.SPACE_RETRY_S", 3600)
    async with pair() as (first, second):
        await until(lambda: count(second, NO_ROOM) + count(second) == len(DATA), "all files were tried")
        assert count(second, NO_ROOM) == sum(sizes) > 1
        is_full = False
        await second.files.copies.retry()
        await until(lambda: count(second) == len(DATA), "all files arrive")
        assert {id: await read(second, id) for id in DATA} == DATA
        received = second.files.view().totals["bytes_in"]
        await upload(first, "other name", DATA["d/9"])
        await until(lambda: count(second) == len(DATA) + 1, "the same bytes have a second name")
        assert second.files.view().totals["bytes_in"] == received
        await until(lambda: len([*tmp_path.rglob("bytes")]) == 2 * len(DATA), "each node has one copy")


async def test_wrong_bytes_in_a_batch_are_not_stored(monkeypatch, tmp_path):
    read_small = Copies.read_small

    async def lie(self, contents):
        return [data and b"!" * len(data) for data in await read_small(self, contents)]

    monkeypatch.setattr(Copies, "read_small", lie)
    async with pair() as (_, second):
        await until(lambda: second.files.view().totals["wrong_chunks"], "the lie is noticed")
        assert count(second) <= 1  # the empty file
        assert not any(b"!" in path.read_bytes() for path in tmp_path.rglob("bytes"))


@pytest.mark.heavy
async def test_a_node_on_demand_evicts_the_copies_that_it_used_least_recently():
    async with pair(files="on-demand", files_max="1MiB") as (first, second):
        large = {id: id.encode() * 300_000 for id in "abcde"}
        for id, data in large.items():
            await upload(first, id, data)
        await until(lambda: second.files.get("e") and second.files.chunks(second.files.get("e"))[1] == 0, "e")
        for id in "abcdbe":
            assert await read(second, id) == large[id]
            await until(lambda id=id: second.files.path(second.files.get(id)), "the copy is complete")
        assert [id for id in large if second.files.path(second.files.get(id))] == ["b", "d", "e"]


async def test_neither_forged_manifests_nor_files_off_delete_a_living_file(tmp_path, mock_clock, monkeypatch):
    monkeypatch.setattr("node.apps.files.files.FILES_MAX", 10)
    mock_clock.rate = 1
    machine = Machine(tmp_path / "data", mock_clock)
    async with machine.node() as node:
        await upload(node, "before", b"before")
        for number in range(10):
            raw = Manifest("a", 1, "text/plain", f"{number:064}").text()
            node.submit_many([PostedRecord(raw=raw, id=f"forged/{number}", attributes={"type": FILE_TYPE})])
            assert node.files.get(f"forged/{number}")
        await upload(node, "after", b"after")
    async with machine.node(files="off"):
        pass
    async with machine.node() as node:
        assert [await read(node, id) for id in ("before", "after")] == [b"before", b"after"]
