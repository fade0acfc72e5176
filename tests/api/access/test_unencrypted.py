"""Secrets that come unencrypted from another machine."""

import json
from ipaddress import ip_network

import pytest
import trio

from api.access.client_location import ClientLocation
from api.access.credentials import Credentials
from api.access.proxies import Sender
from api.access.rules import Access
from cluster.client_url import LinkedPeer
from cluster.tokens.entry import Entry, key_of
from node.data.saved_unencrypted import FILE_NAME, keep_unencrypted, read_unencrypted
from tests.api.live import live
from tests.api.rawhttp import eventually

TOKEN = "tk_" + "a" * 29
FOR, HTTPS = (b"x-forwarded-for", b"10.0.0.9"), (b"x-forwarded-proto", b"https")


@pytest.mark.parametrize(
    ("address", "is_tls", "headers", "unencrypted"),
    [
        ("10.0.0.2", False, [], True),
        ("10.0.0.2", True, [], False),
        ("10.0.0.2", False, [HTTPS], True),
        ("10.0.0.1", False, [], False),  # the node's own address
        ("127.0.0.1", False, [], False),
        ("127.0.0.1", False, [FOR], True),
        ("127.0.0.1", False, [FOR, HTTPS], False),
        ("10.0.0.3", False, [], True),  # the trusted proxy
        ("10.0.0.3", False, [FOR, HTTPS], False),
        ("10.0.0.3", True, [FOR, (b"x-forwarded-proto", b"http")], True),
    ],
)
def test_what_counts_as_unencrypted(address, is_tls, headers, unencrypted):
    sender = Sender(address, [ip_network("10.0.0.3")])
    sender.connected("10.0.0.1", is_tls=is_tls)
    assert sender.came_unencrypted(headers) == unencrypted


@pytest.mark.parametrize("fast", [False, True])
async def test_a_valid_secret_is_named_until_it_ends_and_can_be_refused(fast, tmp_path):
    """Only HTTPS keeps a token from the network, so a node names those that came without it."""
    access = Access(credentials=Credentials(write_token=key_of("flag"), private=True))
    async with live(access=access, fast=fast) as node, trio.open_nursery() as nursery:
        nursery.start_soon(keep_unencrypted, tmp_path, access.unencrypted.keys, access.unencrypted.changed)
        node.node.tokens.set_local([Entry(key_of(TOKEN), "backup", post=("",))])
        client = await node.server.client()

        async def ask(token, more="", line="POST /alerts"):
            head = f"{line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n{more}"
            return await client.ask(f"{head}Content-Length: 0\r\n\r\n".encode())

        async def named():
            return json.loads((await ask("flag", line="GET /v1/node")).body)["access"]["unencrypted"]

        remote = "X-Forwarded-For: 10.0.0.9\r\n"
        assert [(await ask("wrong", remote)).status, (await ask("flag")).status] == [401, 200]
        assert await named() == []
        assert (await ask("flag", remote)).status == 200
        access.unencrypted.refuses = True
        for token in ("flag", TOKEN):
            refused = await ask(token, remote)
            assert refused.status == 403
            assert b"https://" in refused.body
        assert (await ask("flag", f"{remote}X-Forwarded-Proto: https\r\n")).status == 200
        assert await named() == ["--write-token", "backup"]
        await eventually(lambda: read_unencrypted(tmp_path) == {key_of(TOKEN)})
        node.node.tokens.set_local([])
        assert await named() == ["--write-token"]
        nursery.cancel_scope.cancel()
    (tmp_path / FILE_NAME).write_bytes(b"\xff{")
    assert read_unencrypted(tmp_path) == set()


@pytest.mark.parametrize(
    ("came_by", "also_plain", "sent_to"),
    [("http", True, "http"), ("https", True, "https"), ("http", False, "https")],
)
def test_a_client_keeps_its_scheme_where_the_peer_speaks_it(came_by, also_plain, sent_to):
    location = ClientLocation("10.0.0.9", "10.0.0.1", f"{came_by}://10.0.0.1:8080", "10.0.0.1")
    peer = LinkedPeer(b"", "b", "https://10.0.0.2:8080", True, also_plain=also_plain)
    assert location.url_of(peer) == f"{sent_to}://10.0.0.2:8080"
