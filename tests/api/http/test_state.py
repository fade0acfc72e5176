"""The counters that all connections share, and the queue between a connection and the application."""

import pytest
import trio
import trio.testing
from hypercorn.typing import HTTPRequestEvent, WebsocketReceiveEvent

from api.errors import Problem
from api.http.exchange import INBOX_BYTES_MAX, INBOX_EVENTS_MAX, Inbox
from api.http.limits import HttpLimits
from api.http.state import ServerState


def piece(body: bytes, more_body: bool = True) -> HTTPRequestEvent:
    """Return a piece of a request body, as an ASGI message."""
    return {"type": "http.request", "body": body, "more_body": more_body}


def text(data: str) -> WebsocketReceiveEvent:
    """Return a WebSocket message, as an ASGI message."""
    return {"type": "websocket.receive", "bytes": None, "text": data}


def test_bodies_are_counted_to_the_limit() -> None:
    """Bodies may fill the limit exactly. One byte more is refused and does not change the count."""
    state = ServerState(HttpLimits(bodies_bytes_max=10))
    state.reserve_body(4)
    state.reserve_body(6)
    with pytest.raises(Problem, match="busy"):
        state.reserve_body(1)
    assert state.statistics.body_bytes == 10
    state.release_body(4)
    state.reserve_body(4)


async def test_messages_stay_in_order() -> None:
    """The application receives the messages in the order in which they arrived."""
    inbox = Inbox()
    for letter in "abc":
        await inbox.put(text(letter))
    assert [await inbox.receive() for _ in range(3)] == [text("a"), text("b"), text("c")]


async def test_the_reader_waits_at_the_limits() -> None:
    """The queue has a limit in bytes and in messages.

    While it is full, the server does not read the socket.
    """
    for fits, beyond in (
        ([piece(bytes(INBOX_BYTES_MAX))], piece(b"x")),
        ([text("x")] * INBOX_EVENTS_MAX, text("x")),
    ):
        inbox = Inbox()
        for event in fits:
            await inbox.put(event)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(inbox.put, beyond)
            await trio.testing.wait_all_tasks_blocked()
            assert nursery.child_tasks
            await inbox.receive()
            with trio.fail_after(30):
                while nursery.child_tasks:
                    await trio.lowlevel.checkpoint()


async def test_a_disconnect_frees_a_task_that_waits_for_room() -> None:
    """When a connection ends, a task that waits for room in the queue must not wait forever."""
    inbox = Inbox()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(inbox.put, piece(bytes(INBOX_BYTES_MAX + 1)))
        await trio.testing.wait_all_tasks_blocked()
        await inbox.put({"type": "http.disconnect"})
        with trio.fail_after(30):
            while nursery.child_tasks:
                await trio.lowlevel.checkpoint()
    assert (await inbox.receive())["type"] == "http.request"


async def test_the_disconnect_comes_after_all_messages() -> None:
    """The application receives all messages that came before the disconnect.

    After them it receives the disconnect, as often as it asks.
    """
    inbox = Inbox()
    await inbox.put(text("last words"))
    await inbox.put({"type": "websocket.disconnect", "code": 1005})
    await inbox.put(text("too late"))
    assert await inbox.receive() == text("last words")
    for _ in range(3):
        with trio.testing.assert_checkpoints():
            assert await inbox.receive() == {"type": "websocket.disconnect", "code": 1005}
