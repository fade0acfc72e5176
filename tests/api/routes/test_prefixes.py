"""A prefix selects by id or name, and a right to read goes by name, on every route that reads."""

import random
from contextlib import asynccontextmanager, closing
from hashlib import md5
from urllib.parse import quote

import pytest

from api.access.grant import ALL
from cluster.protocol.messages import WireRecord
from dayfly.client.signing import KeyFileSigner
from node.settings.signing_keys import new_keys
from tests.api.access.sites import bearer, ready, site  # noqa: F401 - a fixture
from tests.api.routes.named_records import ids, paged, query
from tests.contracts.stores import LIMITS, STORES, TTL_MS
from validator.label import join_label
from validator.series import value_id

NAMES = ["home/temp", "home/temp2", "home/code", "home/room/temp", "home/room/light", "home/0/x"]
CASES = [(kind, is_signed) for kind in ("evicting", "memory") for is_signed in (False, True)]


@asynccontextmanager
async def home(kind, is_signed, tmp_path):
    """Yield a site, and a function that stores a text from a peer. An empty text is a tombstone."""
    private, public = new_keys("home")
    (tmp_path / "key").touch(0o600)
    (tmp_path / "key").write_text(private.line)
    (tmp_path / "public").write_text(public.line)
    settings = {"validator": "ed25519", "validator_key_file": str(tmp_path / "public")} if is_signed else {}
    signer = KeyFileSigner(tmp_path / "key")
    with closing(STORES[kind](TTL_MS, LIMITS)) as store:
        async with site(store=store, **settings) as it:

            def put(id, text, attributes=None):
                signature = (
                    signer.sign(id, text, attributes or {}) if is_signed else md5(text.encode()).hexdigest()
                )
                record = WireRecord(id, text, signature, it.node.wall_ms(), join_label(attributes or {}))
                assert it.node.admit([record], "peer").stored

            yield it, put


def fill(put, rng, count):
    """Store values and plain texts, and return their names by id. Each text is its id between brackets."""
    names = {}
    for number in range(count):
        name = rng.choice(NAMES)
        id, series = rng.choice(
            [
                value_id(name, f"{number:012}"),
                (f"home/temp-{number}", name.removeprefix("home/")),  # Its id looks like another name.
                (f"{name}-{number}", ""),
            ]
        )
        put(id, f"[{id}]", {"series": series} if series else {})
        names[id] = name if series else id
    return names


@pytest.mark.parametrize(("kind", "is_signed"), CASES)
async def test_each_prefix_and_right_selects_what_a_plain_filter_does(kind, is_signed, tmp_path):
    async with home(kind, is_signed, tmp_path) as (it, put):
        names = fill(put, random.Random(CASES.index((kind, is_signed))), 120)
        everybody = it.token("everybody", read=ALL)
        for number, prefix in enumerate(sorted({name[: n + 1] for name in NAMES for n in range(len(name))})):
            selected = [id for id, name in names.items() if id.startswith(prefix) or name.startswith(prefix)]
            readable = [id for id, name in names.items() if name.startswith(prefix)]
            limited = it.token(f"reader{number}x", read=(prefix,))
            for token, asked, wanted in ((everybody, prefix, selected), (limited, "", readable)):
                assert ids(await paged(it, token, "since", "all", prefix=asked)) == wanted
                assert ids(await paged(it, token, "before", "now", prefix=asked)) == wanted[::-1]
                stream = await it.stream(query(since="all", prefix=asked), bearer(token))
                assert ids(await stream.events(len(wanted))) == wanted
                await stream.client.stream.aclose()


@pytest.mark.parametrize(("kind", "is_signed"), CASES)
async def test_an_undo_reaches_a_narrow_reader_and_that_of_a_neighbour_does_not(kind, is_signed, tmp_path):
    async with home(kind, is_signed, tmp_path) as (it, put):
        readers = [(it.token("all", read=ALL), "home/te"), (it.token("narrow", read=("home/temp",)), "")]
        put("home/1", "1234", {"series": "code"})
        put("home/2", "21", {"series": "temp"})
        streams = [await it.stream(query(since="all", prefix=p), bearer(token)) for token, p in readers]
        cursors = [(await stream.events(1))[0]["cursor"] for stream in streams]
        put("home/1", "")
        put("home/2", "")
        for (token, prefix), live, cursor in zip(readers, streams, cursors, strict=True):
            resumed = await it.stream(query(since=cursor, prefix=prefix), bearer(token))
            for stream in (live, resumed):
                (event,) = await stream.events(1)
                assert (event["event"], event["id"]) == ("retracted", "home/2")
        narrow, _ = readers[1]
        assert [await it.status(narrow, f"GET /v1/records/home/{n}") for n in "123"] == [403, 410, 403]


@pytest.mark.parametrize(("kind", "is_signed"), CASES)
async def test_an_undo_reaches_a_prefix_that_is_deeper_than_its_id(kind, is_signed, tmp_path):
    async with home(kind, is_signed, tmp_path) as (it, put):
        token = it.token("room", read=("home/room/",))
        put("home/1", "1234", {"series": "hall/code"})
        put("home/2", "21", {"series": "room/temp"})
        live = await it.stream(query(since="all"), bearer(token))
        (value,) = await live.events(1)
        put("home/1", "")
        put("home/2", "")
        put("home/room/end", "end")
        for stream in (live, await it.stream(query(since=value["cursor"]), bearer(token))):
            (event,) = await stream.events(1)
            assert (event["event"], event["id"]) == ("retracted", "home/2")


@pytest.mark.parametrize("right", ["home/temp", "home/room/t", "home/0", "home/c"])
async def test_no_route_gives_a_token_the_text_of_another_name(right, tmp_path):
    async with home("evicting", False, tmp_path) as (it, put):
        names = fill(put, random.Random(1), 30)
        token = it.token("limited", read=(right,))
        lists = ["/v1/records", "/v1/series", "/v1/topics", "/v1/files", "/listAllRecentData", "/v1/status"]
        lists += [f"/v1/records?{each}" for each in ("newest=1", "search=home", "search=home&loose=1")]
        lists += ["/v1/records?prefix=home/", "/v1/records?before=now", "/home/json?poll=1"]
        by_key = ["/v1/records/{}", "/v1/series/{}", "/v1/series/{}?history=1", "/v1/files/{}", "/{}"]
        by_key += [
            "/file/{}.txt",
            "/v1/records?name={}",
            "/v1/records?newest=1&name={}",
            "/v1/records?prefix={}",
        ]
        targets = lists + [each.format(quote(key)) for key in (*names, *NAMES) for each in by_key]
        seen = b"".join([(await it.ask(token, f"GET {target}")).body for target in targets]).decode()
        readable = [id for id, name in names.items() if name.startswith(right)]
        assert readable
        assert [id for id in names if f"[{id}]" in seen] == readable
        for id in readable:
            assert (await it.get_json(token, f"/v1/records/{quote(id)}"))["raw"] == f"[{id}]"
