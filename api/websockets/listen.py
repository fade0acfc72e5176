"""Stream one feed over a WebSocket."""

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
    """Accept the WebSocket, and send the `greeting` frames and then the feed. Always closes `reader`.

    `wait_for_end` consumes the client's messages until it closes. Raises Closed if that does, or if the node
    is stopping.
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
            async with aclosing(reader.chunks(feed, socket.send_now)) as chunks:
                async for frames in chunks:
                    await socket.send(frames)
                    del frames  # a retracted text must not stay in memory
            raise Closed(GOING_AWAY, feed.cursor)
    finally:
        reader.close(cut_at=feed.cursor if socket.cut else None)
