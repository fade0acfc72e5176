"""The right for the senders of UnifiedPush admits small messages to its topics, and nothing else."""

import json
from base64 import b64decode

import pytest

from cluster.tokens.entry import key_of
from node.settings.tokens_file import format_line, make_entry, read_tokens_file
from tests.api.access.endpoints import ADMIN, FORM, TUS, command, private_node

TOPIC = "upAbCdEfGh1234"
ENTRY = b'{"name": "push", "unifiedpush": true}'
JSON = "Content-Type: application/json"
NO_PREFIXES = {"read": [], "post": [], "retract": []}


@pytest.mark.heavy
@pytest.mark.parametrize("path", [(), ("Connection: te",)], ids=["fast", "quart"])
async def test_a_sender_needs_no_token(path):
    async with private_node() as endpoints:
        assert (await endpoints.json("POST /v1/admin/tokens", ADMIN, ENTRY, JSON))["token"] is None
        assert await endpoints.json(f"GET /{TOPIC}?up=1", "") == {"unifiedpush": {"version": 1}}
        body, vapid = b"\xff" * 4096, "Authorization: vapid t=a,k=b"
        await endpoints.json(f"POST /{TOPIC}?up=1", "", body, vapid, "TTL: 60", *path)
        phone = await endpoints.token(read=("up",))
        assert b64decode((await endpoints.json(f"GET /{TOPIC}/json?poll=1", phone))["message"]) == body
        await endpoints.json(f"PUT /{TOPIC}", phone, b"a token has the rights of everybody", *path)

        # Neither bytes nor a form become more than a message.
        assert "attachment" not in await endpoints.json(f"POST /{TOPIC}", "", b"\xff\0", *path)
        form = b'--B\r\nContent-Disposition: form-data; name="sid"\r\n\r\ndb\r\n--B--\r\n'
        assert "sequence_id" not in await endpoints.json(f"POST /{TOPIC}", "", form, FORM, *path)

        await endpoints.json("DELETE /v1/admin/tokens/push", ADMIN)
        assert (await endpoints.ask(f"POST /{TOPIC}", "", b"x", *path)).status == 401


async def test_nothing_else_is_let_in():
    async with private_node() as endpoints:
        other = await endpoints.token(post=("other/",))
        assert (await endpoints.ask(f"POST /{TOPIC}", other, b"without the entry")).status == 403
        await endpoints.json("POST /v1/admin/tokens", ADMIN, ENTRY, JSON)
        for line, *headers in (
            *((f"POST /{topic}",) for topic in ("uptime", TOPIC[:-1], f"{TOPIC}5", f"{TOPIC}/db", "")),
            *(
                (f"POST /{TOPIC}", h)
                for h in ("In: 1h", "Sid: db", "Filename: a", "Attach: http://a.example")
            ),
            *((f"PUT /v1/{route}/{TOPIC}/a",) for route in ("series", "records", "files")),
            (f"POST /{TOPIC}?sid=db", "Connection: te"),
            (f"DELETE /{TOPIC}/db",),
            (f"GET /{TOPIC}/json?poll=1",),
            ("POST /v1/files?name=invoice.pdf",),
            ("POST /v1/records",),
            ("POST /v1/uploads", *TUS, "Upload-Length: 1"),
        ):
            body = b"" if line.startswith("GET") else json.dumps({"topic": TOPIC}).encode()
            assert (await endpoints.ask(line, "", body, *headers)).status == 401, (line, headers)
        for size in (4097, 2_000_000):
            assert (await endpoints.ask(f"POST /{TOPIC}", "", bytes(size))).status == 413
        assert (await endpoints.ask(f"POST /{TOPIC}?m={'x' * 4097}", "")).status == 413
        async with endpoints.redis() as redis:
            assert (await command(redis, "PUBLISH", TOPIC, "x")).startswith("-NOAUTH")
        assert endpoints.node.store_statistics().seq == 0


def test_the_entry_has_no_prefix_that_an_earlier_release_would_honour(tmp_path):
    entry = make_entry(key_of("anonymous push"), "push", NO_PREFIXES, unifiedpush=True)
    assert (entry.read, entry.post, entry.retract, entry.anonymous) == ((), (), (), True)
    (path := tmp_path / "tokens").write_text(format_line(entry))
    path.chmod(0o600)
    assert read_tokens_file(path) == [entry]
    with pytest.raises(ValueError, match="no other right"):
        make_entry(entry.key, "push", NO_PREFIXES | {"read": ["*"]}, unifiedpush=True)


async def test_revoking_by_the_token_does_not_quote_it():
    async with private_node() as endpoints:
        token = await endpoints.token("backup", post=("backups/",))
        for given, words in ((token, b"its name is 'backup'"), (token[:-1], b"token list")):
            answer = await endpoints.ask(f"DELETE /v1/admin/tokens/{given}", ADMIN)
            assert answer.status == 404
            assert given.encode() not in answer.body
            assert words in answer.body
