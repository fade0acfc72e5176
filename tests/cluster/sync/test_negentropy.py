"""Test that two nodes find exactly the records in which they differ, with the Negentropy protocol.

The expected messages were recorded with the JavaScript reference implementation.
"""

import hashlib
import json
import math
from pathlib import Path
from random import Random
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cluster.sync.negentropy import (
    FINE,
    FINGERPRINT_OF_NOTHING,
    FRAME_BYTES_MIN,
    REFERENCE,
    Negentropy,
    fingerprint,
    fingerprint_without,
)
from cluster.sync.negentropy_wire import (
    INFINITY,
    Mode,
    RangeWriter,
    read_ranges,
)
from tests.fakes.sorted_items import SortedItems

VECTORS = Path(__file__).parents[2] / "exchanges" / "negentropy-v1.json"
CASES: list[dict[str, Any]] = json.loads(VECTORS.read_text())["cases"]

each_case = pytest.mark.parametrize("case", CASES, ids=[case["name"] for case in CASES])
limits = st.sampled_from([0, FRAME_BYTES_MIN, FRAME_BYTES_MIN + 1, 5000, 64 * 1024])


def key(time_stamp: int, id: bytes) -> bytes:
    """Join a time stamp and an id of 32 bytes."""
    return time_stamp.to_bytes(8, "big") + id


def some_keys(rng: Random, count: int, times: int) -> set[bytes]:
    """Make random keys with time stamps below `times`. If `times` is small, many keys share a time stamp."""
    return {key(rng.randrange(times), rng.randbytes(32)) for _ in range(count)}


def items_of(case: dict[str, Any], side: str) -> SortedItems:
    """Return the items that one side of a recorded exchange had."""
    return SortedItems(key(time_stamp, bytes.fromhex(id)) for time_stamp, id in case[side])


def messages_of(case: dict[str, Any], sender: str) -> list[bytes]:
    """Return the messages that one side of a recorded exchange sent."""
    return [bytes.fromhex(m["hex"]) for m in case["messages"] if m["from"] == sender]


class Exchange:
    """An exchange between two sides, with all messages and results."""

    def __init__(self, client: Negentropy, server: Negentropy, first: bytes) -> None:
        self.requests = [first]
        self.answers: list[bytes] = []
        self.have: list[bytes] = []
        self.need: list[bytes] = []
        self._client, self._server = client, server

    def run(self, rounds_max: int) -> Exchange:
        """Exchange messages until the first side is done. Fail if this takes more than `rounds_max`
        rounds.
        """
        for _ in range(rounds_max):
            self.answers.append(self._server.respond(self.requests[-1]))
            step = self._client.reconcile(self.answers[-1])
            self.have += step.have
            self.need += step.need
            if step.message is None:
                return self
            self.requests.append(step.message)
        pytest.fail(f"not done after {rounds_max} rounds")


def reconcile(ours: set[bytes], theirs: set[bytes], limit: int = 0, style: str = "even") -> Exchange:
    """Run an exchange between two sets of keys. Both sides have the same limit for messages."""
    client, server = (Negentropy(SortedItems(keys), limit) for keys in (ours, theirs))
    first = client.probe() if style == "probe" else client.initiate(newest_first=style == "newest")
    union = len(ours | theirs)
    # Without a limit, each round divides by 16 twice. With one, each round settles at least one list of ids.
    rounds_max = 3 + math.ceil(math.log(union + 1, 16)) + (union // 16 if limit else 0)
    return Exchange(client, server, first).run(rounds_max)


# --- the recorded exchanges ------------------------------------------------------------------------------


@each_case
def test_a_responder_answers_the_recorded_requests_byte_for_byte(case: dict[str, Any]) -> None:
    server = Negentropy(items_of(case, "server_items"), case["frame_size_limit"])
    answers = [server.respond(request) for request in messages_of(case, "client")]
    assert answers == messages_of(case, "server")


@each_case
def test_an_initiator_sends_the_recorded_requests_and_finds_the_same(case: dict[str, Any]) -> None:
    client = Negentropy(items_of(case, "client_items"), case["frame_size_limit"])
    requests: list[bytes | None] = [client.initiate()]
    have: list[str] = []
    need: list[str] = []
    for answer in messages_of(case, "server"):
        step = client.reconcile(answer)
        requests.append(step.message)
        have += [k[8:].hex() for k in step.have]
        need += [id.hex() for id in step.need]
    assert requests == [*messages_of(case, "client"), None]
    assert sorted(have) == sorted(case["have"])
    assert sorted(need) == sorted(case["need"])


@each_case
@pytest.mark.parametrize("style", ["even", "newest", "probe"])
def test_our_own_exchange_finds_the_recorded_difference(case: dict[str, Any], style: str) -> None:
    """There are three ways to begin an exchange. All of them find what the reference implementation found."""
    sides = [items_of(case, side) for side in ("client_items", "server_items")]
    ours, theirs = ({*items.keys(0, len(items))} for items in sides)
    exchange = reconcile(ours, theirs, case["frame_size_limit"], style)
    assert {k[8:].hex() for k in exchange.have} == set(case["have"])
    assert {id.hex() for id in exchange.need} == set(case["need"])


def test_one_changed_id_gives_another_message() -> None:
    """This shows that the byte-for-byte tests above can fail: one changed bit in one id gives another
    message.
    """
    case = CASES[4]
    items = items_of(case, "client_items")
    first, *others = items.keys(0, len(items))
    changed = SortedItems([first[:-1] + bytes([first[-1] ^ 1]), *others])
    assert Negentropy(changed).initiate() != messages_of(case, "client")[0]


# --- generated sets --------------------------------------------------------------------------------------


@pytest.mark.heavy
@given(
    seed=st.integers(0, 2**32),
    counts=st.tuples(st.integers(0, 400), st.integers(0, 200), st.integers(0, 400)),
    times=st.sampled_from([1, 3, 50, 10**6, 2**64 - 1]),
    limit=limits,
    style=st.sampled_from(["even", "newest", "probe"]),
)
@example(seed=1, counts=(0, 0, 3000), times=50, limit=FRAME_BYTES_MIN, style="newest")
@example(seed=2, counts=(3000, 0, 0), times=50, limit=FRAME_BYTES_MIN, style="even")
@example(seed=3, counts=(1500, 0, 1500), times=1, limit=FRAME_BYTES_MIN, style="probe")
def test_an_exchange_finds_the_whole_difference_within_its_limits(
    seed: int, counts: tuple[int, int, int], times: int, limit: int, style: str
) -> None:
    """For any two sets, the exchange finds exactly the difference. The number of rounds and the size of each
    message are limited.
    """
    rng = Random(seed)
    only_ours, common, only_theirs = (some_keys(rng, count, times) for count in counts)
    exchange = reconcile(only_ours | common, only_theirs | common, limit, style)
    assert set(exchange.have) == only_ours
    assert set(exchange.need) == {k[8:] for k in only_theirs}
    if limit:
        assert max(map(len, exchange.requests + exchange.answers)) <= limit
    else:
        assert len(exchange.have) + len(exchange.need) == len(only_ours) + len(only_theirs)


@pytest.mark.heavy
@given(seed=st.integers(0, 2**32), limit=limits, newest_first=st.booleans())
def test_the_same_sets_always_give_the_same_exchange(seed: int, limit: int, newest_first: bool) -> None:
    rng = Random(seed)
    ours, theirs = list(some_keys(rng, 100, 9)), list(some_keys(rng, 100, 9))
    shuffled = rng.sample(ours, len(ours)), rng.sample(theirs, len(theirs))
    first, again = (
        Exchange(client, server, client.initiate(newest_first)).run(100)
        for client, server in (
            [Negentropy(SortedItems(keys), limit) for keys in pair] for pair in ((ours, theirs), shuffled)
        )
    )
    assert first.requests + first.answers == again.requests + again.answers
    assert (first.have, first.need) == (again.have, again.need)


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("count", [0, 1, 31, 32, 33, 1000, 50_000])
def test_equal_sets_need_only_one_small_message_each_way(count: int) -> None:
    """A probe has 20 bytes, and its answer one byte."""
    items = SortedItems(some_keys(Random(count), count, 10**6))
    side = Negentropy(items)
    assert len(side.probe()) == 20
    assert side.respond(side.probe()) == b"\x61"
    assert side.reconcile(b"\x61") == (None, [], [], None)
    if count >= 32:
        assert len(side.initiate()) < 16 * 26
        assert side.respond(side.initiate()) == b"\x61"


def test_a_recent_loss_is_found_in_one_round() -> None:
    """An exchange can begin with the newest records. If only a few of these are missing, one round is
    enough.
    """
    keys = sorted(some_keys(Random(5), 20_000, 10**9))
    exchange = reconcile(set(keys[:-20]), set(keys), style="newest")
    assert len(exchange.requests) == 1
    assert exchange.need == [k[8:] for k in keys[-20:]]
    assert sum(map(len, exchange.requests + exchange.answers)) < 3_000


def test_ranges_are_small_for_new_records_and_large_for_old_ones() -> None:
    """The message has these ranges: all older records, 256, 64, and then the newest 16 as a list of ids. The
    last range says that there is nothing newer.
    """
    keys = sorted(some_keys(Random(6), 1000, 10**9))
    items = SortedItems(keys)
    ranges = list(read_ranges(Negentropy(items).initiate(newest_first=True)))
    sizes: list[int] = []
    for r in ranges:
        sizes.append(items.rank(r.upper) - sum(sizes))
    assert sizes == [1000 - 336, 256, 64, 16, 0]
    assert [r.mode for r in ranges] == [Mode.FINGERPRINT] * 3 + [Mode.ID_LIST, Mode.FINGERPRINT]
    assert ranges[-2].ids == [k[8:] for k in keys[-16:]]
    assert ranges[-1].payload == FINGERPRINT_OF_NOTHING


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("style", ["newest", "probe"])
@pytest.mark.parametrize(
    ("missing", "own_every", "is_gap"),
    [
        (3, 150, False),
        (150, 150, False),
        (1_000, 10**6, True),
        (5_000, 150, True),
        (2_000, 20, True),
        (2_000, 2, False),
    ],
)
def test_a_gap_is_where_a_node_lacks_many_records_and_holds_few(style, missing, own_every, is_gap) -> None:
    """The gap never begins within the shared history. Without one, all ids are listed."""
    keys = sorted(some_keys(Random(9), 5_000, 10**9))
    shared = keys[:-missing]
    own = keys[-missing::own_every]
    lacking = sorted(set(keys[-missing:]) - set(own))
    lacker, holder = (Negentropy(SortedItems(shared + k), 8_192, FINE) for k in (own, lacking))
    message = lacker.probe() if style == "probe" else lacker.initiate(newest_first=True)
    gap, listed = None, set()
    while message is not None and gap is None:
        step = lacker.reconcile(holder.respond(message), finds_gap=True)
        message, gap = step.message, step.gap
        listed.update(step.need)

    assert (gap is not None) is is_gap
    if is_gap:
        assert all(key <= gap for key in shared)
        assert listed.isdisjoint(key[8:] for key in lacking if key > gap)
    else:
        assert listed == {key[8:] for key in lacking}


def test_two_small_losses_with_a_shared_history_between_them_are_no_gap() -> None:
    """Together they are as many records as a gap has, but a copy would bring the history again."""
    keys = sorted(some_keys(Random(13), 1_000, 10**9))
    old, shared, new = keys[:110], keys[110:-110], keys[-110:]
    answer = RangeWriter()
    answer.id_list(shared[0], old)
    answer.skip(new[0])
    answer.id_list(INFINITY, new)
    step = Negentropy(SortedItems(shared)).reconcile(answer.message(), finds_gap=True)

    assert (step.gap, len(step.need)) == (None, 220)


def test_the_limit_for_what_only_we_hold_applies_to_all_lists_of_an_answer_together() -> None:
    keys = sorted(some_keys(Random(14), 20, 10**9))
    answer = RangeWriter()
    answer.id_list(keys[10], [])
    answer.id_list(INFINITY, [])

    assert Negentropy(SortedItems(keys)).reconcile(answer.message(), have_max=15).have == keys[:15]


@pytest.mark.heavy
def test_fine_ranges_cost_less_for_scattered_differences() -> None:
    """100 of 20,000 records are missing at random places. With `FINE` ranges, finding them needs a sixth
    fewer bytes than with those of the reference implementation.
    """
    keys = sorted(some_keys(Random(10), 20_000, 10**9))
    kept = sorted(set(keys) - set(Random(11).sample(keys, 100)))
    costs: list[int] = []
    for cut in (REFERENCE, FINE):
        lacker, holder = (Negentropy(SortedItems(k), 16 * 1024, cut) for k in (kept, keys))
        exchange = Exchange(lacker, holder, lacker.probe()).run(100)
        assert set(exchange.need) == {k[8:] for k in keys} - {k[8:] for k in kept}
        costs.append(sum(map(len, exchange.requests + exchange.answers)))
    assert costs[1] < costs[0] * 5 / 6


# --- fingerprints ------------------------------------------------------------------------------------------


@pytest.mark.heavy
@given(st.lists(st.binary(min_size=32, max_size=32), unique=True, max_size=20))
def test_a_fingerprint_is_the_hash_of_sum_and_count(ids: list[bytes]) -> None:
    """The test computes the published rule in the simplest way."""
    items = SortedItems(key(7, id) for id in ids)
    total = sum(int.from_bytes(id, "little") for id in ids) % 2**256
    plain = hashlib.sha256(total.to_bytes(32, "little") + bytes([len(ids)])).digest()[:16]
    assert fingerprint(items, 0, len(items)) == plain


def test_a_fingerprint_wraps_at_two_to_the_256() -> None:
    """The sum of these two ids wraps round to zero. The count still distinguishes them from an empty
    range.
    """
    items = SortedItems([key(1, b"\xff" * 32), key(2, b"\x01" + bytes(31))])
    assert items.sum_ids(0, 2) == 0
    assert fingerprint(items, 0, 2) != FINGERPRINT_OF_NOTHING == fingerprint(items, 1, 1)


def test_a_fingerprint_without_some_items_equals_that_of_the_others() -> None:
    keys = sorted(some_keys(Random(12), 10, 10**6))
    left_out, others = SortedItems(keys[::3]), SortedItems(set(keys) - set(keys[::3]))
    without = fingerprint_without(SortedItems(keys), len(left_out), left_out.sum_ids(0, len(left_out)))

    assert without == fingerprint(others, 0, len(others))
