"""The file with the addresses of known peers: when a node reads it and when it writes it."""

import json
import time
from collections.abc import Callable
from pathlib import Path

import trio
import trio.testing

from node.data.saved_peers import SAVE_EVERY_S, SavedPeers
from storage import PEERS_NAME


async def test_what_was_written_is_read_at_the_next_start(tmp_path: Path) -> None:
    """Saved addresses of peers are read again. Addresses that cannot be dialled are left out."""
    await SavedPeers(tmp_path).write(["10.0.0.1:1", "[::1]:2", "no-port", "x:0", "y:99999"])
    assert SavedPeers(tmp_path).read() == ("10.0.0.1:1", "[::1]:2")


async def test_without_a_directory_nothing_is_kept() -> None:
    """A node without a data directory saves no addresses."""
    peers = SavedPeers(None)
    await peers.write(["10.0.0.1:1"])
    await peers.keep(lambda: ["10.0.0.1:1"])  # returns at once, because there is nothing to do
    assert peers.read() == ()


async def test_a_node_that_is_cut_off_keeps_what_it_knew(tmp_path: Path) -> None:
    """A node without peers does not overwrite the file of known addresses."""
    peers = SavedPeers(tmp_path)
    await peers.write(["10.0.0.1:1"])
    await peers.write([])
    assert SavedPeers(tmp_path).read() == ("10.0.0.1:1",)


async def test_the_file_follows_the_cluster(tmp_path: Path, autojump_clock: trio.testing.MockClock) -> None:
    """The node saves the addresses of its peers regularly. If writing fails, it tries again later."""
    known = ["10.0.0.1:1"]
    directory = tmp_path / "data"
    async with trio.open_nursery() as nursery:
        nursery.start_soon(SavedPeers(directory).keep, lambda: list(known))
        await trio.sleep(SAVE_EVERY_S * 1.5)  # the directory does not exist yet
        directory.mkdir()
        await _until(lambda: _saved(directory) == known)
        known.append("10.0.0.2:2")
        await _until(lambda: _saved(directory) == known)
        nursery.cancel_scope.cancel()


async def _until(condition: Callable[[], bool]) -> None:
    """The limit is in real time, because trio's virtual clock runs on while a thread writes the file."""
    end_s = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < end_s, "the file was not written"
        await trio.sleep(SAVE_EVERY_S / 10)


def _saved(directory: Path) -> list[str]:
    path = directory / PEERS_NAME
    return json.loads(path.read_bytes())["peers"] if path.exists() else []


async def test_callers_are_remembered_while_there_are_some(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("node.data.saved_peers.CALLERS_EVERY_S", 0.01)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(SavedPeers(tmp_path).keep_callers, lambda: wanted)
        for wanted in (True, False):
            with trio.fail_after(30):
                while SavedPeers(tmp_path).had_callers() != wanted:  # noqa: ASYNC110
                    await trio.sleep(0.01)
        nursery.cancel_scope.cancel()
