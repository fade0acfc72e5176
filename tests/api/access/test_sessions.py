"""The pages' cookie, and the accounts of the legacy video site."""

import json

import pytest
import trio

from api.access.rules import Access, Credentials
from cluster.keys.cluster_key import ClusterKey
from cluster.tokens.entry import key_of
from node.process import clock as clock_module
from tests.api.access.accounts import (  # noqa: F401 - a fixture
    ADMIN,
    FORM,
    KEY,
    TOKEN,
    account,
    closed,
    digest,
    form,
    quick,
    site,
    status,
)
from tests.api.apps.ntfy.client import ask
from tests.api.live import live, post


@pytest.fixture
def skip(monkeypatch):
    """Return a function that moves the node's wall clock forward."""
    real, ahead = clock_module._wall_ms, []
    monkeypatch.setattr(clock_module, "_wall_ms", lambda: real() + 1000 * sum(ahead))
    return ahead.append


async def log_in(node, secret, *headers, **more):
    return await ask(
        node, "POST", "/v1/session", *headers, body=json.dumps({"secret": secret, **more}).encode()
    )


def cookie(answer):
    return "Cookie: other=1; " + answer.headers["set-cookie"].partition(";")[0]


async def who(node, jar):
    view = json.loads((await ask(node, "GET", "/v1/session", jar)).body)
    return view["kind"] or view["ended"]


async def test_a_login_with_the_wrong_field_is_told_what_to_send():
    async with closed() as node:
        refused = await ask(node, "POST", "/v1/session", body=b'{"token":"x"}')
    assert refused.status == 400
    assert '`secret`; send {"secret": "TOKEN"}' in json.loads(refused.body)["detail"]


async def test_a_cookie_has_the_rights_of_its_secret():
    async with closed() as node:
        post(node.node, "x", "b/1")
        for secret, user, reads, posts in (
            (TOKEN, "", 403, 403),
            (f" {TOKEN}\n", "anybody", 403, 403),
            ("peep", "", 200, 403),
            ("sesame", "", 200, 201),
            ("pw", "ann", 200, 201),
            ("root", "", 200, 201),
        ):
            jar = cookie(await log_in(node, secret, user=user))
            assert await status(node, "GET", "/v1/records/b/1", jar) == reads
            assert await status(node, "PUT", f"/v1/records/b/{secret.strip()}", jar, body=b"y") == posts
            assert await status(node, "POST", "/v1/admin/stop", jar) == 401
        for secret, user in (("pw", ""), ("pw", "bob"), ("", ""), ("wrong", "")):
            refused = await log_in(node, secret, user=user)
            assert refused.status == 401
            assert "set-cookie" not in refused.headers
        limited = cookie(await log_in(node, TOKEN))
        for forged in (limited.replace(".b.", ".r."), limited.replace(key_of(TOKEN).hex(), "write_token")):
            assert await status(node, "GET", "/v1/node", forged) == 401
        assert (await log_in(node, "x" * 5000)).status == 413


@pytest.mark.heavy
async def test_the_pages_are_public_and_get_no_basic_challenge():
    async with closed() as node:
        for path in ("/", "/static/main.js", "/testpage", "/play/a.mp4", "/v1/session"):
            assert await status(node, "GET", path) == 200
        for path, expected in (("/alerts", 302), ("/alerts/json", 401), ("/metrics", 401), ("/docs", 401)):
            assert await status(node, "GET", path, "Accept: text/html") == expected
        assert await status(node, "POST", "/", body=b'{"topic": "a"}') == 401
        for header, prompts in (
            ("X-Requested-With: dayfly", 0),
            ("Cookie: dayfly=old", 0),
            ("Cookie: a=b", 1),
        ):
            for method in ("GET", "POST"):
                refused = await ask(node, method, "/v1/records", header)
                assert refused.headers["www-authenticate"].count("Basic") == prompts


async def test_other_sites_and_ports_cannot_use_the_cookie():
    """Browsers send a cookie to every port of a host, so the node also checks `Origin`."""
    async with closed() as node:
        answer = await log_in(node, "sesame")
        assert answer.headers["set-cookie"].endswith("; Path=/; HttpOnly; SameSite=Strict")
        jar, other = cookie(answer), "Origin: http://127.0.0.1:81"
        assert await status(node, "POST", "/a", jar, other) == 403
        assert (await log_in(node, "sesame", other)).status == 403
        assert await status(node, "DELETE", "/v1/session", jar, other) == 403
        for path in ("/a/publish", "/a/send", "//a/trigger"):
            assert await status(node, "GET", path, jar, "Sec-Fetch-Site: same-origin") == 401
        for header in (other, "Sec-Fetch-Site: same-site"):
            assert await status(node, "GET", "/v1/records", jar, header) == 401
        assert await status(node, "GET", "/v1/ping/job?create=1", jar, "Sec-Fetch-Site: none") == 401
        as_form = "Sec-Fetch-Site: same-site", "Sec-Fetch-Dest: document"
        assert await status(node, "POST", "/a", jar, *as_form) == 401
        assert await status(node, "GET", "/v1/records", jar, *as_form) == 200  # a link
        assert await status(node, "GET", "/v1/records", jar.replace("dayfly=", "dayfly-81=")) == 401
        assert len(node.node) == 0
        assert await status(node, "POST", "/a", jar, "Origin: http://127.0.0.1") == 200
        secure = (await log_in(node, "sesame", "Origin: https://127.0.0.1")).headers["set-cookie"]
        assert secure.startswith("__Host-dayfly=")
        assert secure.endswith("; Secure")


async def test_a_session_ends_when_idle_or_old(skip):
    async with closed() as node:
        idle = used = cookie(await log_in(node, TOKEN))
        kept = await log_in(node, TOKEN, remember=True)
        assert kept.headers["set-cookie"].endswith(("Max-Age=2592000", "Max-Age=2591999"))
        for _ in range(24):
            skip(29 * 60)
            used = cookie(await ask(node, "GET", "/v1/session", used))
        assert [await who(node, jar) for jar in (idle, used)] == ["expired", "token"]
        feed = await node.websocket("/v1/ws", cookie(await log_in(node, "sesame")))
        skip(25 * 60)
        assert [await who(node, jar) for jar in (used, cookie(kept))] == ["expired", "token"]
        skip(30 * 86_400)
        assert await who(node, cookie(kept)) == "expired"
        assert (await feed.closed())[0] == 1008


async def test_a_session_outlives_the_node_but_not_its_secret(tmp_path, monkeypatch):
    """Logging out does not end a stolen copy of a session. Ending its secret does."""
    monkeypatch.setattr("node.data.saved_secret.state_folder", lambda: tmp_path)
    for settings in ({"key": KEY}, {"name": "keyless"}):
        async with closed(**settings) as node:
            named, flag = cookie(await log_in(node, TOKEN)), cookie(await log_in(node, "sesame"))
        async with closed(**settings) as node:
            assert [await who(node, jar) for jar in (named, flag)] == ["token", "setting"]
        async with closed("replaced", **settings) as node:
            node.node.tokens.set_local([])
            assert [await who(node, jar) for jar in (named, flag)] == ["revoked", "revoked"]
    async with closed(key=ClusterKey(b"n" * 32).line) as node:
        assert await who(node, named) == "expired"


async def test_an_account_uploads_and_watches_videos_for_30_minutes(skip):
    async with closed() as node:
        for headers in ((), ("Authorization: Bearer sesame",), ("Authorization: Bearer wrong",)):
            assert await site(node, "/user", "bob", "hunter2", *headers) == (401, "002")
        for name, password in (("", "x"), ("bob", ""), ("bob", 7), ("a/b", "x"), ("b" * 65, "x")):
            assert await site(node, "/user", name, password, ADMIN) == (400, "001")
        for _ in range(2):
            assert (await site(node, "/user", "bob", "hunter2", ADMIN))[0] == 201
        assert await site(node, "/user", "bob", "other", ADMIN) == (400, "001")
        for path, name, password in (
            ("bob", "bob", "no"),
            ("eve", "eve", "hunter2"),
            ("eve", "bob", "hunter2"),
        ):
            assert await site(node, f"/user/{path}", name, password) == (401, "002")
        (entry,) = node.node.tokens.named("bob")
        assert entry.password_hash.startswith("$argon2id$")
        assert len(node.node) == 0
        code, id = await site(node, "/user/bob", "bob", "hunter2")
        session = f"X-Session-Id: {id}"
        assert (code, await status(node, "POST", "/upload/film", session, FORM, body=form("f"))) == (200, 201)
        assert (await ask(node, "GET", "/videos/film", session)).body == b"bytes"
        for name, kind in (
            ("a.txt", "text/plain"),
            ("a.key", "application/octet-stream"),
            ("backup", "application/octet-stream"),
            ("a/b", "video/mp4"),
        ):
            assert await status(node, "POST", f"/upload/{name}", ADMIN, FORM, body=form(name, kind)) == 201
            assert await status(node, "GET", f"/videos/{name}", session) == 403
        jar = cookie(await log_in(node, "hunter2", user="bob"))
        for request in (
            "GET /v1/records",
            "GET /v1/files",
            "POST /a",
            "POST /upload/a/c",
            "PUT /v1/files/film",
            "DELETE /v1/files/film",
        ):
            assert [await status(node, *request.split(), sent) for sent in (session, jar)] == [403, 403]
        assert await status(node, "GET", "/videos/film", f"Cookie: dayfly={id}") == 401
        skip(30 * 60)
        late = await ask(node, "GET", "/videos/film", session)
        assert (late.status, json.loads(late.body)["error_code"]) == (401, "002")
        session = f"X-Session-Id: {(await site(node, '/user/bob', 'bob', 'hunter2'))[1]}"
        await node.node.tokens.revoke("bob")
        assert await status(node, "GET", "/videos/film", session) == 401


@pytest.mark.heavy
async def test_an_account_watches_its_upload_on_the_same_connection():
    async with closed() as node:
        head = f"HTTP/1.1\r\nHost: 127.0.0.1\r\n{await account(node)}\r\n"
        client = await node.server.client()
        octets = "application/octet-stream"  # as Go's CreateFormFile sends it
        for id, kind in (("film", octets), ("trip.2024", octets), ("clip", "application/mp4")):
            body = form("blob", kind)
            upload = f"POST /upload/{id} {head}{FORM}\r\nContent-Length: {len(body)}\r\n\r\n"
            assert (await client.ask(upload.encode() + body)).status == 201
            part = await client.ask(f"GET /videos/{id} {head}Range: bytes=1-\r\n\r\n".encode())
            assert (part.status, part.body) == (206, b"ytes")
            assert (await client.ask(f"GET /v1/videos/{id} {head}\r\n".encode())).status == 200


async def test_an_account_gets_no_other_file_as_the_newest_version_of_a_name():
    async with closed() as node:
        for id, kind in (("notes", "text/plain"), ("film", "video/mp4")):
            sent = ADMIN, f"Dayfly-Series: {id}", f"Content-Type: {kind}"
            assert await status(node, "PUT", f"/v1/files/{id}~2", *sent, body=b"x") == 201
        session = await account(node)
        assert [await status(node, "GET", f"/videos/{id}", session) for id in ("notes", "film")] == [403, 200]


async def test_an_account_cannot_set_the_value_of_a_name():
    async with closed() as node:
        sent = await account(node), FORM, "Dayfly-Series: alerts/door"
        assert await status(node, "POST", "/upload/film", *sent, body=form("f")) == 403
        assert len(node.node) == 0


async def test_a_foreign_session_id_is_ignored_where_no_login_is_needed():
    foreign = "X-Session-Id: 6ba7b810-9dad-11d1-80b4-00c04fd430c8"
    for known, expected in (("write_token", [200, 401]), ("read_token", [401, 201])):
        async with live(access=Access(credentials=Credentials(**{known: digest("x")}))) as node:
            reads = await status(node, "GET", "/v1/records", foreign)
            assert [reads, await status(node, "PUT", "/v1/records/a", foreign, body=b"x")] == expected


async def test_other_posts_to_the_topic_user_need_their_right():
    async with closed(name="keyless") as node:
        assert await site(node, "/user", "bob", "hunter2", ADMIN) == (500, "003")
        for token, expected in (("", 401), ("wrong", 401), ("peep", 403), (TOKEN, 403), ("sesame", 200)):
            headers = [f"Authorization: Bearer {token}"] * bool(token)
            assert await status(node, "POST", "/user/bob", *headers, body=b"hello") == expected
        assert len(node.node) == 1


@pytest.mark.heavy
async def test_parallel_guesses_of_a_password_are_limited():
    seen = []

    async def guess(node):
        seen.append((await site(node, "/user/bob", "bob", "guess"))[0])

    async with closed() as node:
        async with trio.open_nursery() as nursery:
            for _ in range(30):
                nursery.start_soon(guess, node)
        assert (await log_in(node, TOKEN)).status == 200
    assert 10 <= seen.count(401) <= 12
    assert set(seen) - {503} == {401, 429}


async def test_no_kind_of_secret_is_taken_unencrypted_by_a_node_that_refuses_that():
    async with closed() as node:
        session, jar = await account(node), cookie(await log_in(node, "sesame"))
        node.access.unencrypted.refuses = True
        for scheme, statuses in (("http", {403}), ("https", {200, 201})):
            proxied = "X-Forwarded-For: 192.0.2.1", f"X-Forwarded-Proto: {scheme}"
            answers = [
                await log_in(node, "hunter2", *proxied, user="bob"),
                await ask(node, "POST", "/upload/film", session, FORM, *proxied, body=form("f")),
                await ask(node, "GET", "/v1/records", jar, *proxied),
                await ask(node, "GET", "/v1/records", ADMIN, *proxied),
                await ask(node, "GET", "/v1/admin/tokens", ADMIN, *proxied),
            ]
            assert {answer.status for answer in answers} == statuses


async def test_guesses_of_a_password_are_limited_also_if_they_come_at_once(monkeypatch):
    seen = []

    async def guess():
        seen.append((await log_in(node, "guess", user="bob")).status)

    monkeypatch.setattr("api.access.rules.GUESSES_BURST", 1)
    monkeypatch.setattr("api.access.rules.GUESSES_PER_S", 1e-6)
    async with closed() as node:
        await account(node)
        async with trio.open_nursery() as nursery:
            for _ in range(4):
                nursery.start_soon(guess)
        assert (await log_in(node, "hunter2", user="bob")).status == 429
        assert (await log_in(node, "sesame")).status == 429
    assert sorted(seen) == [401, 429, 429, 429]


async def test_a_stranger_s_body_is_read_only_if_it_is_as_small_as_a_login():
    head = "POST {} HTTP/1.1\r\nHost: 127.0.0.1\r\nExpect: 100-continue\r\nContent-Length: 5000\r\n\r\n"
    async with closed() as node:
        for path, expected in (("/user/bob", 401), ("/v1/session", 413)):
            client = await node.server.client()
            await client.say(head.format(path).encode())
            assert (await client.until(b"\r\n")).startswith(b"HTTP/1.1 %d " % expected)
