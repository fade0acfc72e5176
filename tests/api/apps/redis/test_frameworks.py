"""Web frameworks, with their default serializers and limited tokens, use two closed nodes as a backplane."""

from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest

from cluster.keys.cluster_key import ClusterKey
from cluster.tokens.entry import Entry, key_of, new_token
from node.settings.tokens_file import format_line
from tests.foreign import javascript, python
from tests.processes import cluster, free_port, wait_until

pytestmark = pytest.mark.heavy

# Each server has 600 users, and so 1,200 channels. The other server writes to the group of every tenth, and
# then to that user's own channel. A repeated message would be taken for the second one.
CHANNELS = """
import asyncio, json, sys
import redis.asyncio
from channels_redis.pubsub import RedisPubSubChannelLayer

async def serve(name, url, other):
    layer = RedisPubSubChannelLayer(hosts=[url])
    users = {f"{name}{number}": await layer.new_channel() for number in range(600)}
    for group, channel in users.items():
        await layer.group_add(group, channel)
    async with redis.asyncio.from_url(url) as node:  # The layer does not wait for its subscriptions.
        while not (await node.pubsub_numsub(f"asgi__group__{group}"))[0][1]:
            await asyncio.sleep(0.05)
    sender, right = RedisPubSubChannelLayer(hosts=[other]), 0
    users = dict(list(users.items())[9::10])
    for group, channel in users.items():
        await sender.group_send(group, {"to": group, "bytes": b"\\xff"})
        await sender.send(channel, {"last": True})
    for group, channel in users.items():
        got = [await layer.receive(channel), await layer.receive(channel)]
        right += got == [{"to": group, "bytes": b"\\xff"}, {"last": True}]
    return right

async def main(one, other):
    print(json.dumps(await asyncio.gather(serve("a", one, other), serve("b", other, one))))

asyncio.run(main(*sys.argv[1:]))
"""

# Each server has 40 namespaces, which take a pattern each, and one user in a room in each.
SOCKET_IO = """
const { once } = require("node:events");
const { createClient } = require("redis");

async function serve(url) {
  const [publisher, subscriber] = await Promise.all([0, 1].map(() => createClient({ url }).connect()));
  const http = require("node:http").createServer().listen(0, "127.0.0.1");
  await once(http, "listening");
  const adapter = require("@socket.io/redis-adapter").createAdapter(publisher, subscriber);
  const server = new (require("socket.io").Server)(http, { adapter });
  const users = [];
  for (let number = 0; number < 40; number++) {
    server.of(`/n${number}`).on("connection", (socket) => socket.join(`room${number}`));
    const address = `http://127.0.0.1:${http.address().port}/n${number}`;
    users.push(require("socket.io-client").io(address, { transports: ["websocket"] }));
    await once(users[number], "connect");
  }
  await subscriber.subscribe("socket.io-all-subscribed", () => {});
  return { server, users };
}

async function send(from, to) {
  return Promise.all(to.users.map(async (user, number) => {
    const got = [];
    user.on("bytes", (bytes) => got.push([...bytes]));
    const last = once(user, "last");
    from.server.of(`/n${number}`).to(`room${number}`).emit("bytes", Buffer.from([255, number]));
    from.server.of(`/n${number}`).emit("last");
    await last;
    user.off("bytes");
    return got;
  }));
}

Promise.all(process.argv.slice(1).map(serve)).then(async ([one, other]) => {
  console.log(JSON.stringify([await send(one, other), await send(other, one)]));
  process.exit(0);
});
"""


@contextmanager
def backplane(folder: Path, prefix: str) -> Generator[list[str]]:
    """Start two closed nodes. Provide their URLs, with a token that may read and post under `prefix`."""
    token, tokens = new_token(Random(1)), folder / "tokens"
    tokens.write_text(format_line(Entry(key_of(token), "site", read=(prefix,), post=(prefix,))) + "\n")
    key = folder / "key"
    key.touch(0o600)
    key.write_text(ClusterKey(bytes(32)).line)
    ports = [free_port(), free_port()]
    with cluster("--key-file", str(key), "--private", "--tokens-file", str(tokens), "--redis-ttl", "5m") as c:
        for port in ports:
            c.add("--redis", str(port), "--data-dir", str(folder / str(port)))
        for node in c.nodes:
            node.wait_ready()
        wait_until(lambda: all("peer up" in node.log.read_text() for node in c.nodes), "the nodes are linked")
        yield [f"redis://:{token}@127.0.0.1:{port}" for port in ports]
        assert not any("refused a Redis command" in node.log.read_text() for node in c.nodes)


def test_users_of_django_channels_get_each_message_once(tmp_path):
    with backplane(tmp_path, "asgi") as urls:
        assert python(CHANNELS, *urls) == [60, 60]


def test_each_user_of_socket_io_gets_each_message_once(tmp_path):
    with backplane(tmp_path, "socket.io") as urls:
        assert javascript(SOCKET_IO, *urls) == [[[[255, number]] for number in range(40)]] * 2
