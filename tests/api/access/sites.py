"""A node with tokens that have grants, and a client of its routes."""

import json
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from hashlib import sha256

import pytest
import trio
import trio.testing

from api import Feeds, HttpLimits, ServerStatistics, create_app, fast_routes, fast_topics
from api.access.rules import Access, Credentials
from cluster.tokens.entry import Entry, key_of
from node.node import Node
from tests.api.live import Live, make_node
from tests.api.rawhttp import running

JSON, NDJSON = "Content-Type: application/json", "Content-Type: application/x-ndjson"
ADMIN, WRITE, READ = "admin-secret", "write-secret", "read-secret"
SECRETS = {
    f"{name}_token": sha256(secret.encode()).digest()
    for name, secret in (("admin", ADMIN), ("write", WRITE), ("read", READ))
}
PRIVATE = Credentials(admin_token=SECRETS["admin_token"], private=True)


@pytest.fixture(autouse=True)
def ready(monkeypatch):
    """These nodes never start their cluster service."""
    monkeypatch.setattr(Node, "ready", True)


def bearer(token):
    return f"Authorization: Bearer {token}"


@dataclass
class Site(Live):
    def token(self, name, **rights):
        token = f"tk_{name:0<29}"
        tokens = self.node.tokens
        tokens.set_local([*tokens.entries(), Entry(key_of(token), name, **rights)])
        return token

    def revoke(self, name):
        tokens = self.node.tokens
        tokens.set_local([replace(e, revoked=e.revoked or e.name == name) for e in tokens.entries()])

    async def ask(self, token, line, body="", *headers):
        """`line` is a method and a target."""
        data = (body if isinstance(body, str) else json.dumps(body)).encode()
        headers += (JSON,) * (not isinstance(body, str)) + (bearer(token),) * bool(token)
        head = "\r\n".join((f"{line} HTTP/1.1", "Host: 127.0.0.1", f"Content-Length: {len(data)}", *headers))
        client = await self.server.client()
        await client.say(f"{head}\r\n\r\n".encode() + data)
        answer = await client.answer(head_only=line.startswith("HEAD"))
        await client.stream.aclose()
        return answer

    async def status(self, *request):
        return (await self.ask(*request)).status

    async def get_json(self, token, target):
        answer = await self.ask(token, f"GET {target}")
        assert answer.status == 200, answer.body
        return json.loads(answer.body)

    async def ids(self, token, query=""):
        return [record["id"] for record in (await self.get_json(token, f"/v1/records{query}"))["records"]]


@asynccontextmanager
async def site(credentials=PRIVATE, *, fast=True, prepare=lambda app: None, **settings):
    node, access, limits = make_node(**settings), Access(credentials=credentials), HttpLimits()
    feeds = Feeds(node)
    app = create_app(feeds, limits, ServerStatistics(), access)
    prepare(app)
    ways = {"fast_routes": fast_routes(node), "fast_topics": fast_topics(app)} if fast else {}
    async with trio.open_nursery() as nursery:
        nursery.start_soon(feeds.run)
        async with running(app, limits, access, **ways) as server:
            yield Site(node, feeds, server, access)
            feeds.close()
        node.close()
