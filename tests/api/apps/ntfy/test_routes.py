"""The routes for clients of ntfy, on a real node."""

import base64
import json
from hashlib import sha256

import pytest
import trio
from structlog.testing import capture_logs
from trio.testing import MockClock

from api import Access, Credentials, Feeds
from api.access.grant import CURRENT_GRANT, EVERYTHING
from api.access.topics import FILE_ROUTES, TopicPaths
from api.apps.ntfy.posting import NtfyParams
from api.apps.ntfy.reading import KEEP_ALIVE_S, TOPICS_MAX, TopicFeeds
from api.feeds.fanout import TIMER_SLACK_S
from api.feeds.feed import CHUNK_RECORDS
from api.http.body import LiveResponse
from tests.api.apps.ntfy.client import ask, events, follow
from tests.api.live import live, make_node, post
from tests.api.rawhttp import frame

TOKEN = "eye"
PHONE = "Authorization: Basic " + base64.b64encode(b"phone:eye").decode()


@pytest.mark.parametrize("protected", [False, True])
async def test_the_phone_app(protected: bool) -> None:
    """Everything that the ntfy app for Android sends, in its order. With a read token it logs in first."""
    access = Access(
        credentials=Credentials(read_token=sha256(TOKEN.encode()).digest() if protected else None)
    )
    async with live(access=access) as node:
        if protected:  # the app shows its form, and tries again with what the user has typed
            refused = await ask(node, "GET", "/backups/auth")
            assert (refused.status, json.loads(refused.body)["code"]) == (401, 40101)
        login = [PHONE] * protected
        assert (await ask(node, "GET", "/backups/auth", *login)).body == b'{"success":true}\n'
        assert events(await ask(node, "GET", "/backups/json?poll=1&since=all", *login)) == []
        stream = await follow(node, "/backups,doors/json?since=none", *login)
        sent = await ask(node, "PUT", "/doors?title=Open&priority=5&tags=door&message=Look", *login)
        message = await stream.event()
        assert message == json.loads(sent.body)
        assert (message["topic"], message["title"], message["priority"]) == ("doors", "Open", 5)
        await stream.client.stream.aclose()  # the phone has lost its network
        await ask(node, "POST", "/backups", *login, body=b"done")
        again = await follow(node, f"/backups,doors/json?since={message['id']}", *login)
        texts = [(await again.event())["message"] for _ in range(2)]
        assert texts == ["Look", "done"]  # the app drops the first one, because it knows the id
        polled = events(await ask(node, "GET", f"/backups/json?poll=1&since={message['id']}", *login))
        assert [each["message"] for each in polled] == ["done"]


async def test_a_browser_logs_in_with_the_url() -> None:
    """A WebSocket in a browser cannot send headers. Other routes do not accept this."""
    credentials = Credentials(read_token=sha256(TOKEN.encode()).digest())
    auth = base64.urlsafe_b64encode(b"Bearer eye").decode().rstrip("=")
    async with live(access=Access(credentials=credentials)) as node:
        socket = await node.websocket(f"/doors/ws?auth={auth}")
        assert (await socket.json())["event"] == "open"
        assert (await ask(node, "GET", f"/doors/auth?auth={auth}")).status == 200
        assert (await ask(node, "GET", "/doors/auth?auth=wrong")).status == 401
        assert (await ask(node, "GET", f"/v1/records?auth={auth}")).status == 401


async def test_home_assistant_logs_in_once() -> None:
    """It changes its password into a token, and from then on uses the token. So the token must work."""
    credentials = Credentials("ann", sha256(b"p:w").digest(), None, sha256(TOKEN.encode()).digest())
    async with live(access=Access(credentials=credentials)) as node:
        for pair, name in ((b"ann:p:w", "ann"), (b"phone:eye", "phone")):
            basic = f"Authorization: Basic {base64.b64encode(pair).decode()}"
            account = json.loads((await ask(node, "GET", "/v1/account", basic)).body)
            assert (account["username"], len(account["stats"])) == (name, 10)
            token = json.loads((await ask(node, "POST", "/v1/account/token", basic, body=b"{}")).body)[
                "token"
            ]
            assert (await ask(node, "GET", "/a/auth", f"Authorization: Bearer {token}")).status == 200
    async with live() as node:
        assert json.loads((await ask(node, "GET", "/v1/account")).body)["username"] == "*"


async def test_a_websocket_sends_open_then_messages() -> None:
    """What the client sends is ignored. With `poll`, the WebSocket closes after the old messages."""
    async with live() as node:
        await ask(node, "POST", "/a", body=b"old")
        socket = await node.websocket("/a,b/ws?since=all")
        assert [(await socket.json())["event"] for _ in range(2)] == ["open", "message"]
        await socket.client.say(frame(b"hello"))
        await ask(node, "POST", "/b", body=b"new")
        assert (await socket.json())["message"] == "new"
        poll = await node.websocket("/a/ws?poll=1")
        assert (await poll.json())["message"] == "old"
        assert (await poll.closed())[0] == 1000


async def test_a_notification_is_updated_and_removed() -> None:
    """All states of a notification have the same `sequence_id`. Anybody who may post may remove it."""
    async with live() as node:
        stream = await follow(node, "/disk/json")
        for method, target, event in (
            ("POST", "/disk/srv", "message"),
            ("PUT", "/disk/srv", "message"),
            ("PUT", "/disk/srv/clear", "message_clear"),
            ("PUT", "/disk/srv/read", "message_clear"),
            ("DELETE", "/disk/srv", "message_delete"),
        ):
            answer = await ask(node, method, target, body=b"90 %" if event == "message" else b"")
            message = await stream.event()
            assert json.loads(answer.body) == message
            assert (message["event"], message["sequence_id"]) == (event, "srv")


async def test_records_and_messages_are_the_same_thing() -> None:
    """A record in a topic rings the phone, a message is a record with attributes, and retracting it removes
    it from the phone."""
    async with live() as node:
        stream = await follow(node, "/x/json")
        assert (await ask(node, "PUT", "/v1/records/x/1", "Dayfly-Title: Hi", body=b"text")).status == 201
        shown = await stream.event()
        assert (shown["title"], shown["message"]) == ("Hi", "text")
        message = json.loads((await ask(node, "POST", "/x", "Title: Ho", body=b"other")).body)
        record = json.loads((await ask(node, "GET", f"/v1/records/x/{message['id']}")).body)
        assert (record["raw"], record["attributes"]) == ("other", {"title": "Ho"})
        assert (await stream.event())["id"] == message["id"]
        await ask(node, "DELETE", f"/v1/records/x/{message['id']}")
        gone = await stream.event()
        assert (gone["event"], gone["sequence_id"]) == ("message_delete", message["id"])
        assert [m["message"] for m in events(await ask(node, "GET", "/x/json?poll=1"))] == ["text"]


ERRORS = {
    **{f"POST /{name}": 40010 for name in {"file", "files"}},
    "GET /files/json": 40010,
    "GET /a,play/auth": 40010,
    "POST /a.b": 40009,
    f"PUT /{'a' * 65}": 40009,
    "GET /a%20b/json": 40009,
    f"GET /{','.join(map(str, range(TOPICS_MAX + 1)))}/json": 40061,
    "GET /a/json?since=yesterday": 40008,
    "GET /a/json?priority=9": 40007,
    "GET /a/ws": 40016,
    "POST /": 40024,
    "DELETE /a/a.b": 40049,
    "GET /a": 40401,
    "GET /a/b/c": 40401,
    "GET /a/b/nothing": 40401,
    "DELETE /v1/health": 40500,
    "DELETE /": 40500,
    "GET /v1/version": 40401,
    "GET /v1/account/billing": 40401,
}


async def test_errors_have_the_numbers_of_ntfy() -> None:
    """Home Assistant needs exactly these fields, for every error."""
    async with live() as node:
        for request, number in ERRORS.items():
            answer = await ask(node, *request.split(" "))
            error = json.loads(answer.body)
            assert error.pop("error"), request
            assert (request, error) == (request, {"code": number, "http": number // 100})
            assert answer.status == number // 100


async def test_the_names_of_routes_are_no_topics() -> None:
    """If this fails, a new route takes a name that people may use for a topic. Put it under `/v1` instead."""
    async with live() as node:
        paths = node.access.ntfy_paths
        assert isinstance(paths, TopicPaths)
        assert paths.own_names - FILE_ROUTES == {
            *("", "v1", "docs", "openapi.json", "static", "metrics"),
            *("healthz", "readyz", "status", "websocket", "postNewData", "listAllRecentData"),
        }
        for own in ("/v1/nothing", "/docs/json", "/static/nothing", "/v1"):
            assert (await ask(node, "GET", own)).headers["content-type"] == "application/problem+json"
        for name in paths.own_names:
            if name:
                assert (await ask(node, "PUT", f"/{name}")).status in (400, 404, 405)
            as_json = await ask(node, "POST", "/", body=json.dumps({"topic": name}).encode())
            assert json.loads(as_json.body)["code"] in (40009, 40010)


async def test_a_browser_opens_the_dashboard() -> None:
    """Programs that look for UnifiedPush ask at the same path."""
    async with live() as node:
        page = await ask(node, "GET", "/doors", "Accept: text/html,*/*;q=0.8")
        assert (page.status, page.headers["location"]) == (302, "/?prefix=doors/")
        assert (await ask(node, "GET", "/doors?up=1")).body == b'{"unifiedpush":{"version":1}}\n'


async def test_the_formats_for_scripts_and_pages() -> None:
    """An EventSource continues by itself after the last id that it has seen."""
    async with live() as node:
        first = json.loads((await ask(node, "GET", "/a/trigger?message=one")).body)
        await ask(node, "POST", "/a", body=b"two")
        assert (await ask(node, "GET", "/a/raw?poll=1")).body == b"one\ntwo\n"
        resumed = (await ask(node, "GET", "/a/sse?poll=1", f"Last-Event-ID: {first['id']}")).body
        assert resumed.count(b"data: ") == 1
        assert (await ask(node, "GET", "/a/raw?poll=1&since=latest")).body == b"two\n"


async def test_a_silent_stream_shows_that_it_lives(autojump_clock: MockClock) -> None:
    """The app gives up after 77 s of silence."""
    node = make_node()
    feeds = Feeds(node)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(feeds.run)
        CURRENT_GRANT.set(EVERYTHING)
        response = await TopicFeeds(feeds.node, feeds, TopicPaths([])).answer(
            "a", "json", NtfyParams({}, {}), "", ""
        )
        assert isinstance(response, LiveResponse)
        written = []

        def send_now(data):
            written.append((json.loads(data)["event"], trio.current_time() - began_s))
            return True

        stream, began_s = response.begin(send_now), trio.current_time()
        assert json.loads(await anext(stream.pieces))["event"] == "open"
        with trio.move_on_after(KEEP_ALIVE_S + 1):
            await anext(stream.pieces)
        assert written == [("keepalive", pytest.approx(KEEP_ALIVE_S + TIMER_SLACK_S))]
        await stream.pieces.aclose()
        stream.over(False)
        node.close()


async def test_a_page_of_another_site_needs_permission() -> None:
    """A page can send a GET request by showing an image, without an `Origin`. With `--http-origin`, the pages
    of one site may do everything."""
    page, browser = "https://page.example", "User-Agent: Mozilla/5.0 (X11; Linux x86_64)"
    cross, typed = "Sec-Fetch-Site: cross-site", "Sec-Fetch-Site: none"
    async with live(access=Access(origins_allowed=frozenset({page}))) as node:
        for headers, status in (
            ([browser, cross], 403),
            ([browser], 403),
            ([browser, typed], 200),
            (["User-Agent: Mozilla/5.0 (compatible; Monitor)"], 200),
            ([browser, cross, f"Origin: {page}"], 200),
            ([browser, cross, "Origin: https://evil.example"], 403),
        ):
            assert (await ask(node, "GET", "/a/trigger", *headers)).status == status
        wanted = "Access-Control-Request-Headers: title"
        asked = [f"Origin: {page}", "Access-Control-Request-Method: POST", wanted]
        allowed = (await ask(node, "OPTIONS", "/a", *asked)).headers
        assert allowed["access-control-allow-origin"] == page
        assert allowed["access-control-allow-headers"] == "title"
        posted = await ask(node, "POST", "/a", f"Origin: {page}")
        assert (posted.status, posted.headers["access-control-allow-origin"]) == (200, page)
        other = await ask(node, "POST", "/a", "Origin: https://evil.example")
        assert other.status == 403
        assert "access-control-allow-origin" not in other.headers


@pytest.mark.heavy
async def test_the_login_of_the_old_video_site_is_not_published() -> None:
    login = '{"user_name":"ann","pwd":"hunter2"}'
    bodies = [login.encode(encoding) for encoding in ("utf-8", "utf-8-sig", "utf-16")] + [
        b' \n{"PWD": "hunter2", "age": 3, "User_Name": "ann"}\n',
        b'{"user\\u005fname":"ann","pwd":"hunter2"}',
        b'{"user_name":"ann","pwd":"hunter2"",}',
        b'{"user_name":"J\xfcrgen","pwd":"hunter2"}',
        b"{user_name:ann,pwd:hunter2}",
    ]
    async with live() as node:
        with capture_logs() as logged:
            for body in bodies:
                for method, target, kind in (
                    ("POST", "/user", "application/json"),
                    ("PUT", "/user?up=1", "text/plain"),
                    ("POST", "/user/ann", "application/x-www-form-urlencoded"),
                ):
                    answer = await ask(node, method, target, f"Content-Type: {kind}", body=body)
                    assert answer.status in (400, 401), body
                    assert (b"old video site" if method == "PUT" else b"error_code") in answer.body
                    assert b"hunter2" not in answer.body
        assert len(node.node) == 0
        assert "hunter2" not in str(logged)
        for target, text in (
            ("/user", '{"user_name":"ann","event":"pwd"}'),
            ("/user/ann", "user_name: ann, pwd: expired"),
            ("/user", '["user_name", "pwd"]'),
            ("/users", login),
        ):
            assert json.loads((await ask(node, "POST", target, body=text.encode())).body)["message"] == text


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("count", [0, 10, CHUNK_RECORDS + 1, 2 * CHUNK_RECORDS + 1])
async def test_a_poll_of_one_chunk_is_sent_whole_and_a_longer_one_streamed(count: int) -> None:
    async with live() as node:
        texts = [post(node.node, str(number), f"t/{number}").raw for number in range(count)]
        answer = await ask(node, "GET", "/t/json?poll=1")
        assert [event["message"] for event in events(answer)] == texts
        assert ("content-length" in answer.headers) == (count <= CHUNK_RECORDS)


@pytest.mark.parametrize(("token", "status"), [("read_token", 200), ("write_token", 401)])
async def test_a_web_push_signature_is_no_login(token: str, status: int) -> None:
    credentials = Credentials(**{token: sha256(TOKEN.encode()).digest()})
    async with live(access=Access(credentials=credentials)) as node:
        answer = await ask(node, "POST", "/upX?up=1", "Authorization: vapid t=a.b.c, k=d", body=b"\x81\xff")
        assert answer.status == status
