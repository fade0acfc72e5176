"""A node that demands credentials, and requests to its accounts and sessions."""

import json
from contextlib import asynccontextmanager
from hashlib import sha256

import pytest
import trio

from api.access.rules import Access, Credentials
from api.login import passwords
from cluster.keys.cluster_key import ClusterKey
from cluster.tokens.entry import Entry, key_of
from tests.api.apps.ntfy.client import ask
from tests.api.live import live
from tests.api.rawhttp import eventually

KEY = ClusterKey(b"k" * 32).line
TOKEN = "tk_" + "a" * 29
ADMIN = "Authorization: Bearer root"
FORM = "Content-Type: multipart/form-data; boundary=b"


def digest(text):
    return sha256(text.encode()).digest()


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr("cluster.engine.readiness.ALONE_GRACE_S", 0)
    monkeypatch.setattr(passwords, "MEMORY_KIB", 64)


@asynccontextmanager
async def closed(write="sesame", **settings):
    known = Credentials("ann", digest("pw"), digest(write), digest("peep"), digest("root"), private=True)
    settings = {"cluster": "sessions", **(settings or {"key": KEY})}
    async with (
        live(access=Access(credentials=known), fast=True, **settings) as node,
        trio.open_nursery() as tasks,
    ):
        await tasks.start(node.node.run)
        await eventually(lambda: node.node.tokens.is_ready, 10)
        node.node.tokens.set_local([Entry(key_of(TOKEN), "oncall", ("a/",), ("a/",))])
        yield node
        tasks.cancel_scope.cancel()


async def status(node, *request, **body):
    return (await ask(node, *request, **body)).status


async def site(node, path, name, password, *headers):
    body = json.dumps({"user_name": name, "pwd": password}).encode()
    answer = await ask(node, "POST", path, *headers, body=body)
    fields = json.loads(answer.body)
    return answer.status, fields.get("error_code") or fields["session_id"]


def form(name, kind="video/mp4"):
    head = f'Content-Disposition: form-data; name="file"; filename="{name}"\r\nContent-Type: {kind}'
    return f"--b\r\n{head}\r\n\r\nbytes\r\n--b--\r\n".encode()


async def account(node):
    return f"X-Session-Id: {(await site(node, '/user', 'bob', 'hunter2', ADMIN))[1]}"
