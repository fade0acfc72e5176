"""A node answers its first client only when all its ports are open."""

import json
from concurrent.futures import Future

import trio
from trio.testing import wait_all_tasks_blocked

from dayfly.embedded.host import ThreadHost
from dayfly.running.serve import _run
from tests.api.live import make_node
from tests.processes import free_port


async def test_an_early_client_learns_the_real_peer_port() -> None:
    """The node needs a thread to look up `localhost`. The test holds the only one, so the start pauses."""
    port, host = free_port(), ThreadHost(Future())
    node = make_node(http=str(port), peer="localhost:0")
    threads = trio.to_thread.current_default_thread_limiter()
    threads.total_tokens = 1
    async with trio.open_nursery() as nursery:
        async with threads:
            nursery.start_soon(_run, node, host)
            await wait_all_tasks_blocked()
            client = await trio.open_tcp_stream("127.0.0.1", port)
            await client.send_all(b"GET /v1/node HTTP/1.0\r\nHost: localhost\r\n\r\n")
            await wait_all_tasks_blocked(0.05)
        async with client:
            answer = b"".join([part async for part in client])
        host.stopping.set()

    assert not json.loads(answer.partition(b"\r\n\r\n")[2])["peer"].endswith(":0")
