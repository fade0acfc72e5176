"""Send new records to a client over a WebSocket, until the client closes it or the node stops."""

from collections.abc import Awaitable, Callable
from contextlib import aclosing

import trio

from api.feeds.feed import Feed
from api.feeds.hub import Reader
from api.websockets.socket import GOING_AWAY, Closed, Socket


async def send_feed(
    reader: Reader,
    feed: Feed,
    socket: Socket,
    wait_for_end: Callable[[Socket], Awaitable[None]],
    greeting: bytes = b"",
) -> None:
    """Open the WebSocket of a client, and send it new records.

    Args:
        wait_for_end: receives the client's messages, and returns when the client has closed the WebSocket.
        greeting: frames to send first.

    Raises:
        Closed: the node is stopping, or `wait_for_end` has raised `Closed`.
    """
    try:
        await socket.accept()
        async with trio.open_nursery() as nursery:

            async def stop_at_end() -> None:
                await wait_for_end(socket)
                nursery.cancel_scope.cancel()

            nursery.start_soon(stop_at_end)
            if greeting:
                await socket.send(greeting)
            async with aclosing(reader.chunks(feed)) as chunks:
                async for frames in chunks:
                    await socket.send(frames)
                    del frames  # do not keep a text that may be taken back
            raise Closed(GOING_AWAY, feed.cursor)
    finally:
        reader.close(cut_at=feed.cursor if socket.cut else None)
