"""`GET /v1/records` with `before` and `search`: read the newest records first, and find records by a text."""

import json
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlencode

import pytest
import trio

from api.feeds.cursor import Position
from api.routes.selection import PIECE_CHARS, PIECE_RECORDS, Selection, Turns
from tests.api.live import make_node, post
from tests.api.nodes import lone_node
from tests.processes import Answer, NodeProcess

COUNT = 25
IDS = [f"p/{i:02}" for i in range(COUNT)]


@pytest.fixture(scope="module")
def node() -> Iterator[NodeProcess]:
    """Start one node with some records under `p/`. Tests add records under other prefixes."""
    with lone_node() as node:
        for id in IDS:
            node.post(f"raw {id}", id)
        yield node


def ask(node: NodeProcess, **query: object) -> Answer:
    return node.ask("GET", f"/v1/records?{urlencode(query)}")


def ids(node: NodeProcess, **query: object) -> list[str]:
    answer = ask(node, **query)
    assert answer.status == 200, answer.body
    return [r["id"] for r in answer.json()["records"]]


def walk(node: NodeProcess, direction: str, start: str, **query: object) -> list[str]:
    """Read all pages in one direction, `since` or `before`. Return the ids."""
    seen: list[str] = []
    while True:
        found: dict[str, Any] = ask(node, **{direction: start}, **query).json()
        seen += [r["id"] for r in found["records"]]
        start = found["next"]
        if not found["more"]:
            return seen


# --- the newest first -----------------------------------------------------------------------------------


@pytest.mark.parametrize("limit", [1, 7, COUNT, 1000])
def test_pages_walk_back_from_the_newest_record(node: NodeProcess, limit: int) -> None:
    """With `before`, the newest record comes first, and every record comes once."""
    assert walk(node, "before", "now", prefix="p/", limit=limit) == IDS[::-1]


def test_the_cursor_of_a_record_leads_in_both_directions(node: NodeProcess) -> None:
    """A client that knows one record can read the older ones and the newer ones."""
    middle = ask(node, before="now", prefix="p/", limit=COUNT).json()["records"][10]
    at = IDS.index(middle["id"])
    assert ids(node, before=middle["cursor"], prefix="p/") == IDS[:at][::-1]
    assert ids(node, since=middle["cursor"], prefix="p/") == IDS[at + 1 :]


def test_records_that_arrive_meanwhile_do_not_shift_the_pages(node: NodeProcess) -> None:
    """The next page continues where the last one ended, even if the node has new records."""
    node.post_batch(["x"] * 4, "shift/")
    first = ask(node, before="now", prefix="shift/", limit=2).json()
    node.post("x", "shift/new")
    assert ids(node, before=first["next"], prefix="shift/") == ["shift/1", "shift/0"]


def test_since_says_how_far_to_read_back(node: NodeProcess) -> None:
    """`since` and `before` together give the records in between."""
    cursors = [r["cursor"] for r in ask(node, prefix="p/").json()["records"]]
    assert ids(node, since=cursors[3], before=cursors[7]) == IDS[4:7][::-1]
    assert ids(node, since="10m", before=cursors[2], prefix="p/") == IDS[:2][::-1]
    assert ids(node, since="0s", before=cursors[2]) == []


def test_a_cursor_of_another_node_begins_again_with_the_newest(node: NodeProcess) -> None:
    """`reset` tells the client that it gets some records again."""
    found = ask(node, before="0123456789ab.3.0", prefix="p/", limit=2).json()
    assert (found["reset"], [r["id"] for r in found["records"]]) == (True, IDS[: COUNT - 3 : -1])


def test_the_last_records_come_as_ndjson(node: NodeProcess) -> None:
    """NDJSON takes the same parameters."""
    path = "/v1/records?before=now&prefix=p/&limit=3"
    lines = node.ask("GET", path, accept="application/x-ndjson").body.splitlines()
    assert [json.loads(line)["id"] for line in lines] == IDS[: COUNT - 4 : -1]


# --- search ---------------------------------------------------------------------------------------------

TEXTS = {
    "find/door": "The DOOR is open",
    "find/street": "Große Straße 5",
    "find/special": "100% a+b [x].* \\ \x00 end",
    "find/lines": "one\ntwo",
    "find/long": "x" * (PIECE_CHARS - 30) + "\N{BUTTERFLY}needle" + "y" * PIECE_CHARS + "At The End",
}


@pytest.fixture(scope="module")
def texts(node: NodeProcess) -> NodeProcess:
    """Post the records that the tests search."""
    for id, raw in TEXTS.items():
        assert node.ask("PUT", f"/v1/records/{id}", raw.encode()).status == 201
    return node


@pytest.mark.parametrize(
    ("search", "found"),
    [
        ("door", ["find/door"]),
        ("IS OPEN", ["find/door"]),
        ("FIND/do", ["find/door"]),
        ("strasse", ["find/street"]),
        ("GROSSE STRASSE", ["find/street"]),
        ("%", ["find/special"]),
        ("a+b [x].* \\ \x00", ["find/special"]),
        ("one\ntwo", ["find/lines"]),
        ("\N{BUTTERFLY}Needle", ["find/long"]),
        ("x" * 28 + "\N{BUTTERFLY}needley", ["find/long"]),
        ("at the end", ["find/long"]),
        ("opendoor", []),
        ("", list(TEXTS)),
    ],
)
def test_search_finds_text_and_ids_in_any_case(texts: NodeProcess, search: str, found: list[str]) -> None:
    """Letters match in upper and lower case, in every language. No character has a special meaning. A long
    text is searched in pieces, and a match may lie across two of them.
    """
    assert ids(texts, search=search, prefix="find/") == found
    assert ids(texts, search=search, prefix="find/", before="now") == found[::-1]


def test_search_covers_all_records_page_by_page(node: NodeProcess) -> None:
    """Rare matches are found however many other records lie between them, in both directions."""
    raws = [f"rare {i}" if i % 700 == 5 else "common" for i in range(3000)]
    node.post_batch(raws, "many/")
    expected = [f"many/{i}" for i in range(5, 3000, 700)]
    assert walk(node, "since", "all", search="RARE", limit=2) == expected
    assert walk(node, "before", "now", search="RARE", limit=2) == expected[::-1]
    assert walk(node, "before", "now", search="RARE", limit=len(expected)) == expected[::-1]


def test_a_search_can_wait_for_the_next_match(node: NodeProcess) -> None:
    """With `wait`, the answer comes when a matching record arrives."""
    nothing = ask(node, search="awaited", wait="10ms").json()
    assert (nothing["records"], nothing["more"]) == ([], False)
    node.post("something else")
    node.post("Awaited")
    assert [r["raw"] for r in ask(node, search="awaited", wait="30s").json()["records"]] == ["Awaited"]


@pytest.mark.parametrize(
    ("query", "told"),
    [
        ("before=yesterday", "use now, or a cursor"),
        ("before=10m", "use now, or a cursor"),
        ("before=now&wait=1s", "wait works only without before"),
        ("search=" + "x" * 257, "at most 256 characters"),
        ("search=%81", "UTF-8"),
        ("prefix=%c3", "UTF-8"),
    ],
)
def test_a_wrong_parameter_is_refused_with_the_reason(node: NodeProcess, query: str, told: str) -> None:
    """The error says what is allowed. A search never ignores a parameter."""
    answer = node.ask("GET", f"/v1/records?{query}")
    assert (answer.status, answer.json()["code"]) == (400, "bad-request")
    assert told in answer.json()["detail"]
    assert len(answer.body) < 300


# --- the event loop -------------------------------------------------------------------------------------


class Passes:
    """Counts how often the event loop lets other tasks run."""

    def __init__(self) -> None:
        self.count = 0

    async def run(self) -> None:
        """Count until cancelled."""
        while True:
            self.count += 1
            await trio.lowlevel.checkpoint()


@pytest.mark.heavy
async def test_many_searches_take_turns(nursery: trio.Nursery, monkeypatch) -> None:
    """While one client's search looks at a few records, all others wait. So ten searches do not keep the node
    busy for longer at a time than one, and none of them gets ahead of the others.
    """
    monkeypatch.setattr("api.routes.selection.SMALL_PIECES", 0)
    node, turn, passes, pieces = make_node(), Turns(), Passes(), 6
    for i in range(PIECE_RECORDS * pieces):
        post(node, "x", str(i))
    progress = dict.fromkeys(range(10), 0)

    async def search(client: int) -> None:
        async for _, record in Selection(Position(), search="needle").records(node, turn):
            assert record is None
            progress[client] += 1
            assert max(progress.values()) - min(progress.values()) <= 1

    nursery.start_soon(passes.run)
    async with trio.open_nursery() as searches:
        for client in progress:
            searches.start_soon(search, client)
    assert set(progress.values()) == {pieces}
    assert passes.count >= 10 * pieces
    node.close()


async def test_other_tasks_run_while_a_long_text_is_searched(nursery: trio.Nursery) -> None:
    """A record of 1 MiB could keep the node busy for 17 ms."""
    node, passes = make_node(), Passes()
    post(node, "é" * (1 << 19))
    nursery.start_soon(passes.run)
    async for _ in Selection(Position(), search="needle").records(node, Turns()):
        pass
    assert passes.count >= (1 << 19) // PIECE_CHARS
    node.close()


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("text", "search"),
    [
        ("U\u0308bung.pdf", "übung"),
        ("Übung.pdf", "U\u0308BUNG"),
        ("\u1112\u1161\u11ab\u1100\u1173\u11af", "한글"),
        ("10.32\u202fAM", "10.32 am"),
        ("10.32 AM", "10.32\xa0am"),
        ("cafe\u0301", "cafe"),
        ("x" * (PIECE_CHARS - 20) + "e\u0323\u0302" * 30, "ệ" * 30),
        ("a" + "\u0301\u0323" * 200_000 + " cafe\u0301", "café"),  # minutes, if normalised in one piece
    ],
    ids=range(8),
)
def test_a_search_finds_what_looks_the_same(node, request, text, search):
    id = f"look/{request.node.callspec.id}"
    node.post(text, id)
    assert ids(node, prefix=id, search=search) == [id]
