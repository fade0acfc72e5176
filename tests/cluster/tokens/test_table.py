"""Entries, the merge rule, and the saved file."""

from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from cluster.tokens import table as module
from cluster.tokens.entry import Entry, format_prefix, is_token, key_of, new_token, parse_prefix
from cluster.tokens.table import TokenTable, to_wire
from node.data.saved_tokens import SavedTokens
from tests.releases.write_data import DATA, TOKENS

DAY_MS = 86_400_000

A, B, C = (Entry(key_of(name), name, read=("alerts/",)) for name in "abc")


def test_a_token_has_the_form_of_ntfy():
    token = new_token(Random(1))
    assert (token[:3], len(token), is_token(token), is_token(token + "\n")) == ("tk_", 32, True, False)


@pytest.mark.parametrize(("text", "prefix"), [("alerts/", "alerts/"), ("up*", "up"), ("*", "")])
def test_prefixes(text, prefix):
    assert (parse_prefix(text), format_prefix(prefix)) == (prefix, text)


@pytest.mark.parametrize("text", ["", "alerts", "a*/", "**", "a\n/"])
def test_an_unclear_prefix_is_refused(text):
    with pytest.raises(ValueError, match="prefix"):
        parse_prefix(text)


@pytest.mark.parametrize(
    "change",
    [
        {"key": b""},
        {"name": ""},
        {"name": "\x1b["},
        {"post": ("a",) * 33},
        {"read": ("ü" * 1024,)},
        {"expires_ms": 2**63},
    ],
)
def test_an_entry_is_bounded(change):
    with pytest.raises(ValueError, match="token"):
        replace(A, **change)


def test_the_merge_depends_on_neither_order_nor_repetition():
    rng = Random(1)
    versions = [replace(e, post=(p,), revoked=r) for e in (A, B, C) for p in "xyz" for r in (False, True)]
    for _ in range(200):
        given = rng.sample(versions, 6)
        one, other = TokenTable(given), TokenTable(rng.sample(given * 2, 12))
        assert (set(one), one.hash, one.differing(other.hashes)) == (set(other), other.hash, [])
        assert {e.key for e in one if e.revoked} == {e.key for e in given if e.revoked}


def test_only_differing_buckets_are_sent():
    table = TokenTable([A, B, C])
    assert table.differing(TokenTable([A, replace(B, revoked=True), C]).hashes) == [B]
    assert set(table.differing(b"")) == set(table.differing(b"junk")) == {A, B, C}


def test_a_full_table_takes_revocations_but_no_tokens(monkeypatch):
    monkeypatch.setattr(module, "MERGED_MAX", 1)
    table = TokenTable([A])
    table.local = {C.key}
    offered = [B, C, *(replace(entry, revoked=True) for entry in (A, B, C))]
    assert [table.merge(entry, bounded=True) for entry in offered] == [False, False, True, True, True]


@pytest.fixture
def small(monkeypatch):
    for name, value in (("KEPT_MAX", 10), ("MERGED_MAX", 20), ("WITNESSES", 3)):
        monkeypatch.setattr(module, name, value)


def hourly(name, day, **fields):
    made_ms = day * DAY_MS
    return Entry(key_of(str(name)), "ci", created_ms=made_ms, expires_ms=made_ms + 3_600_000, **fields)


def test_what_is_dropped_depends_on_neither_order_nor_repetition(small):
    rng = Random(1)
    for _ in range(200):
        tokens = [hourly(n, rng.randrange(12)) for n in range(30)]
        given = [A, B, *tokens, *(replace(entry, revoked=True) for entry in rng.sample(tokens, 8))]
        one, other = TokenTable(given), TokenTable(rng.sample(given * 2, 2 * len(given)))
        assert (set(one), one.hash) == (set(other), other.hash)
        assert ({A, B} <= set(one), len(one) < 32) == (True, True)
        version = one.version
        assert (any(one.merge(entry, bounded=True) for entry in given), one.version) == (False, version)


def test_a_few_tokens_from_a_wrong_clock_drop_no_valid_one(small):
    given = [*(hourly(n, 1) for n in range(12)), hourly("wrong", 9_000), hourly("again", 9_000)]
    assert set(TokenTable(given)) == set(given)


def test_a_table_that_a_burst_has_filled_takes_tokens_again_when_those_have_expired(small):
    table = TokenTable(hourly(n, 1) for n in range(20))
    assert (table.is_full(2 * DAY_MS, 15), table.is_full(3 * DAY_MS, 15)) == (True, False)
    assert not table.merge(hourly("early", 2), bounded=True)
    assert all(table.merge(hourly(name, 3), bounded=True) for name in "xyz")
    assert len(table) == 10


def test_the_revocation_of_a_local_token_outlives_its_expired_twin(small):
    revoked, later = hourly("twin", 1, revoked=True), [hourly(n, 5) for n in range(12)]
    table, peer = TokenTable(), TokenTable([revoked])
    table.local = {revoked.key}
    table.merge(revoked, bounded=True)
    assert peer.merge(table.get(revoked.key), bounded=True)
    for each in (table, peer):
        assert all(each.merge(entry, bounded=True) for entry in later)
        assert each.get(revoked.key).revoked


def test_every_field_survives_the_wire_and_the_disk(tmp_path):
    assert [TokenTable().from_wire(to_wire(entry)) for entry in TOKENS] == TOKENS
    SavedTokens(tmp_path).write(TOKENS)
    assert SavedTokens(tmp_path).read() == TOKENS
    assert SavedTokens(tmp_path).path.stat().st_mode & 0o077 == 0


def test_of_the_saved_tokens_only_revocations_enter_another_cluster(tmp_path: Path):
    revoked = replace(B, revoked=True)
    SavedTokens(tmp_path, lambda: ["one"]).write([A, revoked])
    assert SavedTokens(tmp_path, lambda: ["two", "one"]).read() == [A, revoked]
    assert SavedTokens(tmp_path, lambda: ["three"]).read() == [revoked]


def test_the_first_format_opens_whole(tmp_path):
    SavedTokens(tmp_path).path.write_bytes((DATA / "tokens-v1.jsonl").read_bytes())
    assert SavedTokens(tmp_path).read() == TOKENS


@pytest.mark.parametrize(
    "damage",
    [
        lambda data: b"",
        lambda data: b"\xff" + data,
        lambda data: data.replace(b"alerts/", b"alertz/"),
        lambda data: data[: data.rindex(b"\n", 0, -1) + 1],
        lambda data: data.replace(b'"version":1', b'"version":2'),
    ],
    ids=["empty", "junk", "one letter", "a lost line", "a later format"],
)
def test_a_damaged_file_counts_as_empty_and_is_kept(tmp_path: Path, damage):
    saved, damaged = SavedTokens(tmp_path), damage((DATA / "tokens-v1.jsonl").read_bytes())
    saved.path.write_bytes(damaged)
    assert saved.read() == []
    assert (tmp_path / "tokens-unreadable.jsonl").read_bytes() == damaged
