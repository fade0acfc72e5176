"""A private node in the test process, with all its listeners, and tokens for it."""

import json
from base64 import b64encode
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from hashlib import sha256
from random import Random
from unittest.mock import patch

import trio

from api import Feeds, HttpLimits, ServerStatistics, create_app, fast_topics
from api.access.rules import Access, Credentials
from api.access.sessions import Term
from api.app import fast_routes
from api.apps.redis.resp import array
from api.apps.redis.server import serve_redis
from api.http.state import ServerState
from cluster.keys.cluster_key import ClusterKey
from cluster.tokens.entry import Entry, key_of, new_token
from tests.api.live import Live, make_node
from tests.api.rawhttp import Answer, RawClient, eventually, running

ADMIN = "the-administrator"
ALL = ("",)
PRIVATE = Credentials(private=True)
TUS = ("Tus-Resumable: 1.0.0",)
PATCH = (*TUS, "Content-Type: application/offset+octet-stream")
FORM = "Content-Type: multipart/form-data; boundary=B"

_random = Random(1)


def bearer(token):
    return (f"Authorization: Bearer {token}",) if token else ()


def form(*names):
    part = '--B\r\nContent-Disposition: form-data; name="file"; filename="{0}"\r\n\r\nin {0}\r\n'
    return ("".join(map(part.format, names)) + "--B--\r\n").encode()


def request(line, token, body=b"", *headers, length=None):
    size = f"Content-Length: {len(body) if length is None else length}"
    lines = (f"{line} HTTP/1.1", "Host: 127.0.0.1", size, *bearer(token), *headers)
    return "\r\n".join(lines).encode() + b"\r\n\r\n" + body


@dataclass
class Endpoints(Live):
    app: object
    redis_port: int

    async def token(self, name="limited", **rights):
        token = new_token(_random)
        await self.node.tokens.add(Entry(key_of(token), name, **rights))
        return token

    async def ask(self, line, token, body=b"", *headers, head_only=False) -> Answer:
        client = await self.server.client()
        async with client.stream:
            await client.say(request(line, token, body, *headers))
            return await client.answer(head_only or line.startswith("HEAD "))

    async def json(self, line, token, body=b"", *headers):
        answer = await self.ask(line, token, body, *headers)
        assert answer.status in (200, 201, 202), answer
        return json.loads(answer.body)

    @asynccontextmanager
    async def redis(self, token="") -> AsyncGenerator[RawClient]:
        client = await RawClient.connect(self.redis_port)
        async with client.stream:
            if token:
                await command(client, "AUTH", token)
            yield client


async def command(client, *words):
    """Return the first line of the reply."""
    await client.say(array(words))
    return (await client.until(b"\r\n")).decode().strip()


@asynccontextmanager
async def private_node(flags=PRIVATE, **settings) -> AsyncGenerator[Endpoints]:
    key = ClusterKey(bytes(32)).line
    node = make_node(**{"key": key, "private": "true", "peer": "127.0.0.1:0", "encoders": "0"} | settings)
    feeds, limits, statistics = Feeds(node), HttpLimits(), ServerStatistics()
    access = Access(credentials=replace(flags, admin_token=sha256(ADMIN.encode()).digest()))
    app = create_app(feeds, limits, statistics, access)
    async with trio.open_nursery() as nursery:
        node.serving(["http://127.0.0.1:1"])
        with patch("cluster.engine.readiness.ALONE_GRACE_S", 0):
            await nursery.start(node.run)
            await eventually(lambda: node.ready and node.tokens.is_ready, 10)
        async with (
            running(app, limits, access, None, fast_routes(node), fast_topics(app)) as server,
            trio.open_nursery() as others,
        ):
            others.start_soon(feeds.run)
            state = ServerState(limits, statistics, access)
            port = await others.start(serve_redis, feeds, state, "127.0.0.1:0", None)
            yield Endpoints(node, feeds, server, access, app, port)
            feeds.close()
            others.cancel_scope.cancel()
        node.close()


REMOTE = "X-Forwarded-For: 192.0.2.1"
FLAGS = Credentials("ann", key_of("word"), key_of("pen"), key_of("eye"), private=True)


def headers_of(endpoints, client):
    sessions, secret = endpoints.access.session_grant.__self__, client.partition("-")[0]
    if client.endswith("cookie"):
        session = sessions.begin(Term.BROWSER, sessions.subject_of(secret.encode()))
        # The name has the port of the header `Host`, which only a handshake may send.
        names = ("dayfly", f"dayfly-{endpoints.server.port}")
        return ("Cookie: " + "; ".join(f"{name}={sessions.sign(session)}" for name in names),)
    if client == "account":
        return (f"X-Session-Id: {sessions.sign(sessions.begin(Term.VIDEO_SITE, key_of(secret).hex()))}",)
    if client == "password":
        return (f"Authorization: Basic {b64encode(b'ann:word').decode()}",)
    token = {"none": "", "remote": "", "admin": ADMIN}.get(secret, secret)
    return (*bearer(token), *[REMOTE] * client.endswith("remote"))
