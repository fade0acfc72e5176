"""A block of `run_node` ends while a thin link still carries the records of its node."""

import asyncio
import logging
import secrets
import signal
import threading
from contextlib import contextmanager

import pytest
import trio

from dayfly import Client, run_node
from node.replication import duty
from tests.relay import relay_to

WAITS = "the stop waits for peers"
INTERRUPTED = "the wait was interrupted"
RECORDS = 400


@pytest.fixture
def link(monkeypatch, caplog):
    """Yield a peer, and the relay that leads to it. No hand-over gives up by itself."""
    monkeypatch.setattr(duty, "STALL_S", 60.0)
    monkeypatch.setattr(duty, "SLOW_STALL_S", 60.0)
    caplog.set_level(logging.WARNING, "dayfly.node")
    with run_node() as peer, relay_to(int(peer.peer.rpartition(":")[2])) as relay:
        yield peer, relay
        relay.bytes_per_s = None
        # The other node's goodbye may be stuck in the relay, and the peer need not wait for it.
        monkeypatch.setattr(duty.Takers, "stall_s", lambda self: 0.0)
    assert "dayfly node" not in [thread.name for thread in threading.enumerate()]


def behind(relay):
    return run_node(join=relay.url.partition("//")[2])


def post_too_much(node, relay):
    """Post what the link would need well over a minute for."""
    relay.bytes_per_s = 20_000
    with Client(node.url) as client:
        client.post_many([secrets.token_urlsafe(3_750) for _ in range(RECORDS)])


@contextmanager
def when_the_stop_waits(act):
    def notice(record):
        if WAITS in record.getMessage():
            act()
        return True

    logging.getLogger("dayfly.node").addFilter(notice)
    try:
        yield
    finally:
        logging.getLogger("dayfly.node").removeFilter(notice)


def in_with(relay, last=lambda node: None, *, error=None):
    with behind(relay) as node:
        post_too_much(node, relay)
        last(node)
        if error:
            raise error


async def in_async_with(relay, last=lambda: None, *, then=None):
    async with behind(relay) as node:
        post_too_much(node, relay)
        last()
        if then:
            await then()


def with_an_exit(relay):
    with pytest.raises(SystemExit):
        in_with(relay, error=SystemExit())


FORMS = {
    "with": in_with,
    "stop-and-wait": lambda relay: in_with(relay, lambda node: (node.stop(), node.wait())),
    "sys-exit": with_an_exit,
    "trio": lambda relay: trio.run(in_async_with, relay),
    "asyncio": lambda relay: asyncio.run(in_async_with(relay)),
}


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("form", FORMS)
def test_the_block_ends_when_the_peer_has_all_records(link, form):
    peer, relay = link
    with when_the_stop_waits(lambda: setattr(relay, "bytes_per_s", None)):
        FORMS[form](relay)
    with Client(peer.url) as client:
        assert len(list(client.list())) == RECORDS


def test_the_block_ends_when_the_peer_has_a_file(link, tmp_path):
    peer, relay = link
    (path := tmp_path / "scan.bin").write_bytes(data := secrets.token_bytes(3_000_000))
    with (
        when_the_stop_waits(lambda: setattr(relay, "bytes_per_s", None)),
        behind(relay) as node,
        Client(node.url) as client,
    ):
        relay.bytes_per_s = 20_000
        client.send(path)
    with Client(peer.url) as client:
        client.fetch("scan.bin", tmp_path / "copy")
    assert (tmp_path / "copy").read_bytes() == data


@pytest.mark.heavy
def test_a_hand_over_that_gives_up_is_logged_and_raises_nothing(link, monkeypatch, caplog):
    monkeypatch.setattr(duty.Takers, "stall_s", lambda self: 0.0)
    in_with(link[1])
    assert "records that only this node held may be lost" in caplog.text
    assert "the node has failed" not in caplog.text


@pytest.mark.heavy
@pytest.mark.parametrize("error", [KeyboardInterrupt(), BaseExceptionGroup("", [KeyboardInterrupt()])])
def test_ctrl_c_in_the_block_ends_the_wait(link, caplog, error):
    with pytest.raises(type(error)):
        in_with(link[1], error=error)
    assert INTERRUPTED in caplog.text


@pytest.mark.heavy
def test_ctrl_c_at_the_end_of_the_block_ends_the_wait(link, caplog):
    # A test run in the background inherits an ignored SIGINT.
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with (
            pytest.raises(KeyboardInterrupt),
            when_the_stop_waits(lambda: signal.raise_signal(signal.SIGINT)),
        ):
            in_with(link[1])
    finally:
        signal.signal(signal.SIGINT, before)
    assert INTERRUPTED in caplog.text


@pytest.mark.heavy
@pytest.mark.parametrize("is_in_block", [True, False])
async def test_a_cancellation_under_trio_ends_the_wait(link, caplog, is_in_block):
    token = trio.lowlevel.current_trio_token()
    with trio.CancelScope() as scope, when_the_stop_waits(lambda: token.run_sync_soon(scope.cancel)):
        await in_async_with(link[1], scope.cancel if is_in_block else lambda: None)
    assert scope.cancelled_caught
    assert INTERRUPTED in caplog.text


@pytest.mark.heavy
@pytest.mark.parametrize("is_in_block", [True, False])
def test_a_cancellation_under_asyncio_ends_the_wait(link, caplog, is_in_block):
    async def main():
        task, loop = asyncio.current_task(), asyncio.get_running_loop()
        if is_in_block:
            await in_async_with(link[1], task.cancel, then=asyncio.Event().wait)
        else:
            with when_the_stop_waits(lambda: loop.call_soon_threadsafe(task.cancel)):
                await in_async_with(link[1])

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())
    assert INTERRUPTED in caplog.text
