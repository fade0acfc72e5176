"""Current values, searches and plots read few rows, and answer as if they had read all."""

import json
import random
import re
import sqlite3
import sys
import time
import unicodedata
from collections import Counter
from contextlib import asynccontextmanager, closing
from urllib.parse import urlencode

import pytest
import trio
import trio.testing

from api.feeds.cursor import Position
from api.routes.search import FOLDS_TO_ASCII
from api.routes.selection import SMALL_PIECES_AT_ONCE, Scan, Selection, Turns
from api.routes.shortcuts import CurrentValues, RarePhrase
from cluster.protocol.messages import WireRecord
from node.apps.values.history import UNITS_MAX
from node.apps.values.number import number_in
from storage import StoreLimits
from storage.journal.file import create_journal
from tests.api.access.sites import ADMIN, ready, site  # noqa: F401 - a fixture
from tests.api.live import make_node, post
from tests.storage.journals import evict, make_record, open_journal, overwrite
from tests.storage.reads import Reads
from validator import sign
from validator.label import join_label

TEXTS = [
    *(
        "Disk FULL",
        '{"disk":"full"}',
        "disk\xa0full",
        "a\0disk full",
        "Straße",
        "STRASSE",
        "\ufb01le 3 \u212a",
    ),
    *("Cafe\u0301", "CAFÉ", "Диск sda полон", "磁盘 sda", "İz", "100% a_b", "x" * 17_000 + " disk full"),
]
PHRASES = [
    *(
        "disk full",
        "DISK",
        "strasse",
        "STRAßE",
        "file 3 k",
        "cafe",
        "café",
        "ДИСК SDA",
        "полон",
        "盘 sda",
        "i",
    ),
    *("% a_", "high", "a b", "a/temp", "door", "b/1", "nowhere"),
]
NUMBERS = ["1", "2", "-0", "21.5", "21.5 °C", "7,9 °C", "80%", "off"]
NAMES = ["a/temp", "a/x/temp", "b/temp", "temp"]


@pytest.fixture(autouse=True)
def untimed_slices(monkeypatch):
    """The number of rows that are read must not depend on the machine's speed."""
    monkeypatch.setattr("storage.journal.rows.SLICE_S", 60)


def now_ms():
    return time.time_ns() // 1_000_000


@asynccontextmanager
async def started(path, memory_bytes=0):
    with closing(open_journal(path, now_ms(), StoreLimits(memory_bytes=memory_bytes))) as store:
        async with site(store=store) as it:
            yield it


def change_at_random(node, rng, ids):
    """Store texts and values. An id that is drawn again gives a conflict or a retraction."""
    id = rng.choice(["a/", "a/", "a/x/", "b/", ""]) + str(rng.randrange(10**6))
    id = rng.choice([id] * 20 + [rng.choice(ids or [id])] * 3 + [rng.choice(NAMES)] * (rng.random() < 0.3))
    ids.append(id)
    raw, stamp, attributes = rng.choice(TEXTS + ["filler"] * 40), now_ms() - rng.randrange(3_600_000), {}
    if rng.random() < 0.7:
        raw, attributes = rng.choice(NUMBERS), {"series": "temp"}
    others = [{"title": "Door"}, {"priority": "4"}, {"ends": "clear"}, {"ends": "delete"}, {"ttl": "3700"}]
    others += [{"ttl": "3700"}, {"tags": "report-missing"}, {"planned": str(stamp - 5000)}]
    attributes |= rng.choice(others + [{}] * 20)
    if rng.random() < 0.02:
        id, attributes = f"a b~{len(ids)}", {"series": "//a%20b"}
    node.admit([WireRecord(id, raw, sign(raw), stamp, join_label(attributes))], "peer")
    if rng.random() < 0.08:
        node.retract(rng.choice(ids[-10:]))


async def all_pages(it, token, query):
    """Return the ids of a list, and the retracted ids if it begins at a cursor.

    Otherwise a later page may tell of a few earlier retractions, depending on where a piece has ended.
    """
    listed, has_cursor = ([], []), "." in query.get("since", "")
    while True:
        page = await it.get_json(token, f"/v1/records?{urlencode(query)}")
        listed[0].extend(record["id"] for record in page["records"])
        listed[1].extend(page.get("retracted", []) if has_cursor else [])
        if not page["more"]:
            return listed
        query = query | {"before" if "before" in query else "since": page["next"]}


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("seed", range(6))
async def test_each_shortcut_answers_like_the_plain_read(seed, tmp_path, monkeypatch):
    rng, ids, used = random.Random(seed), [], Counter()
    monkeypatch.setattr("api.routes.selection.SMALL_PIECE_RECORDS", 1)
    monkeypatch.setattr("api.routes.selection.PIECE_RECORDS", 20)
    monkeypatch.setattr("api.routes.shortcuts.WINDOW_SEQS", 70)
    monkeypatch.setattr("storage.memory.by_topic.SEGMENT_NUMBERS_MAX", 16)
    monkeypatch.setattr("node.apps.values.values.SLICE_VALUES", 7)
    monkeypatch.setattr("api.apps.series.plot.VALUES_MAX", rng.choice([40, 1000]))
    monkeypatch.setattr(RarePhrase, "_is_worthwhile", lambda self, left: True)
    monkeypatch.setattr(RarePhrase, "_seems_rare", lambda self: True)
    monkeypatch.setattr("api.routes.shortcuts.SIFTED_ROWS", 1)
    for kind in (CurrentValues, RarePhrase):

        def counted(self, rest, shortlist=kind.shortlist):
            found = shortlist(self, rest)
            used[type(self)] += found is not None
            return found

        monkeypatch.setattr(kind, "shortlist", counted)

    for memory_bytes in (0, 30_000):  # The second node starts from the journal of the first.
        async with started(tmp_path, memory_bytes) as it:
            node, tokens = it.node, [ADMIN, it.token("limited", read=("a/", "b/t"))]
            monkeypatch.setattr(node.checks, "takes_values", lambda name: name.startswith("a/"))
            for _ in range(200):
                change_at_random(node, rng, ids)
            evict(node.store)
            later_ms = now_ms() + 1_800_000  # Half of the records with their own TTL have expired by then.
            node.wall_ms = node.series._wall_ms = lambda later_ms=later_ms: later_ms
            node.reader.expire(later_ms, 2)

            searches = [{"search": phrase, "loose": rng.randrange(2)} for phrase in PHRASES]
            for query in [*searches, *[{"newest": 1}] * 8, {"newest": 1, "search": "21"}]:
                query = query | rng.choice([{}, {"before": "now"}]) | {"limit": rng.choice([12, 1000])}
                query |= rng.choice([{}, {}, {"since": "1h"}, {"since": f"{node.boot}.30.0"}])
                query |= rng.choice([{}, {}, {}, {"prefix": "a"}, {"prefix": "a/"}, {"prefix": "a/x/"}])
                token = rng.choice(tokens)
                with monkeypatch.context() as plain:
                    plain.setattr(Scan, "_choose_shortcut", lambda *_: None)
                    expected = await all_pages(it, token, query)
                assert await all_pages(it, token, query) == expected, query
            for name in NAMES:
                target = f"/v1/plots/{name}?points={rng.choice([3, 1000])}"
                with monkeypatch.context() as plain:
                    plain.setattr("node.apps.values.values.UNITS_MAX", len(node.series._values[name].units))
                    expected = await it.get_json(ADMIN, target)
                assert await it.get_json(ADMIN, target) == expected, target
    assert min(used[CurrentValues], used[RarePhrase]) > 20


def write_day(path, fields):
    """Write a journal with 3,000 records of the last 50 minutes. `fields` gives the text, id and label."""
    first_ms, records = now_ms() - 3_000_000, []
    for n in range(3000):
        raw, id, label = fields(n)
        records.append(make_record(n, raw, id, first_ms + n * 1000, label))
    create_journal(path / "journal.sqlite", records)
    return records


def value(n):
    return f"{n}%", f"home/{n}", f"series: {'silent' if n < 5 else 'abc'[n % 3]}\n"


def log_line(n):
    return "one Needle" if n in (1000, 1001) else f"line {n}", f"{'rare' if n >= 2700 else 'logs'}/{n}", ""


@pytest.mark.parametrize("query", ["", "&before=now", "&before=now&prefix=home/"])
async def test_current_values_read_few_older_ones(tmp_path, query):
    write_day(tmp_path, value)
    async with started(tmp_path) as it:
        reads = Reads(it.node.store)
        assert set(await it.ids(ADMIN, f"?newest=1{query}")) == {f"home/{n}" for n in (4, 2997, 2998, 2999)}
        assert reads.count < 140


async def test_current_values_among_many_other_records_search_the_indexes_only_a_few_times(
    tmp_path, monkeypatch
):
    monkeypatch.setattr("api.routes.selection.PIECE_RECORDS", 20)
    write_day(tmp_path, lambda n: log_line(n) if n % 2 else value(n))
    async with started(tmp_path) as it:
        seqs, windows = it.node.reader.seqs, []
        it.node.reader.seqs = lambda window, prefixes: windows.append(window) or seqs(window, prefixes)
        ids, _ = await all_pages(it, ADMIN, {"newest": 1, "limit": 1000})
        assert len(ids) == 1504
        assert 0 < sum(map(len, windows)) < 5 * 3000


async def test_a_plot_needs_no_disk_and_lacks_a_value_that_was_retracted_unread(tmp_path):
    write_day(tmp_path, value)
    async with started(tmp_path) as it:
        Reads(it.node.store).fail()
        it.node.admit([WireRecord("home/2", "", sign(""), now_ms())], "peer")
        plot = await it.get_json(ADMIN, "/v1/plots/home/silent")
        assert ([point["high"] for point in plot["points"]], plot["unit"]) == ([0, 1, 3, 4], "%")


async def test_a_series_with_too_many_units_is_plotted_from_its_rows(tmp_path):
    units = [f"{a}{b}" for a in "abcdfghijklmnopqrstu" for b in "abcdefghijklmno"]
    assert len(units) > UNITS_MAX
    write_day(tmp_path, lambda n: (f"5 {units[n // 10]}", f"home/{n}", "series: odd\n"))
    async with started(tmp_path) as it:
        plot = await it.get_json(ADMIN, "/v1/plots/home/odd")
        assert (len(plot["points"]), plot["unit"]) == (10, units[-1])


def test_the_usual_numbers_are_parsed_like_all_others(monkeypatch):
    rng, parts = (
        random.Random(0),
        ["-", "0", "1", "234", "9" * 30, ".", ",", " ", "e", "E", "%", "'", "°C", "\n"],
    )
    texts = ["".join(rng.choices(parts, k=rng.randrange(1, 6))) for _ in range(20_000)]
    parsed = list(map(number_in, texts))
    monkeypatch.setattr("node.apps.values.number._USUAL_TEXT", re.compile("(?!)"))
    assert repr(parsed) == repr(list(map(number_in, texts)))


@pytest.mark.parametrize(
    ("query", "found", "asks_sqlite"),
    [
        ("search=needle", 2, True),
        ("search=needle&before=now&loose=1&prefix=logs/", 2, True),
        ("search=line", 100, False),
        ("search=needle&prefix=rare/", 0, False),
        ("search=needle&prefix=ra&before=now", 0, False),
        ("search=needle&since=2m&before=now", 0, False),
    ],
)
async def test_a_search_asks_sqlite_only_instead_of_a_long_scan(tmp_path, query, found, asks_sqlite):
    write_day(tmp_path, log_line)
    async with started(tmp_path) as it:
        reads, sift, sieves = Reads(it.node.store), it.node.reader.sift, []
        it.node.reader.sift = lambda sieve: sieves.append(sieve) or sift(sieve)
        assert (len(await it.ids(ADMIN, f"?{query}")), bool(sieves)) == (found, asks_sqlite)
        assert reads.count < 700


async def test_a_search_serves_no_damaged_row(tmp_path):
    write_day(tmp_path, log_line)
    async with started(tmp_path) as it:
        overwrite(tmp_path, b"line 2000", b"a needle!")
        it.node.store.rows.close()
        answer = await it.ask(ADMIN, "GET /v1/records?search=needle")
        assert [record["raw"] for record in json.loads(answer.body)["records"]] == ["one Needle"] * 2
        assert it.node.damaged_total == 1


async def test_a_search_notices_a_row_that_sqlite_does_not_find(tmp_path):
    records = write_day(tmp_path, log_line)
    async with started(tmp_path) as it:
        it.node.store._reading._connection.execute("DELETE FROM record WHERE key = ?", (records[2000].key,))
        assert await it.status(ADMIN, "GET /v1/records?search=needle") == 503


@pytest.mark.parametrize("fault", ["error", "slow"])
async def test_a_search_is_whole_if_sqlite_fails_or_is_interrupted(tmp_path, monkeypatch, fault):
    def fail(*_):
        raise sqlite3.OperationalError("disk I/O error")

    write_day(tmp_path, log_line)
    if fault == "error":
        monkeypatch.setattr("storage.journal.file.JournalFile.matching", fail)
    monkeypatch.setattr("storage.journal.sieve.STATEMENT_S_MAX", -1)
    async with started(tmp_path) as it:
        assert await it.ids(ADMIN, "?search=needle") == ["logs/1000", "logs/1001"]


def test_all_characters_that_fold_to_ascii_words_are_known():
    others = "".join(map(chr, range(128, sys.maxunicode + 1)))
    changed = [
        char for char in others if char != char.casefold() or not unicodedata.is_normalized("NFC", char)
    ]
    folded = {char: char.casefold() + unicodedata.normalize("NFC", char.casefold()) for char in changed}
    assert "".join(char for char in changed if re.search("[a-z0-9.@-]", folded[char])) == FOLDS_TO_ASCII


async def test_small_reads_pass_a_large_one_but_only_a_few_at_a_time(nursery):
    turns, done = Turns(), []

    async def read(node):
        done.append([record async for _, record in Selection(Position()).records(node, turns) if record])

    with closing(make_node()) as node:
        records = [post(node, "x") for _ in range(100)]
        async with turns.large:
            for _ in range(SMALL_PIECES_AT_ONCE):
                await turns.small.acquire()
            nursery.start_soon(read, node)
            await trio.testing.wait_all_tasks_blocked()
            assert done == []
            turns.small.release()
            await trio.testing.wait_all_tasks_blocked()
            assert done == [records]


async def test_a_small_read_stays_small_on_a_slow_core(tmp_path, monkeypatch):
    monkeypatch.setattr("storage.journal.rows.SLICE_S", -1)
    write_day(tmp_path, log_line)
    turns, selection = Turns(), Selection(Position(after_seq=2950))
    async with started(tmp_path) as it, turns.large:
        assert len([record async for _, record in selection.records(it.node, turns) if record]) == 50
