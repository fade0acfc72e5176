"""Planted bugs in records and stores: identity, lifetime, conflicts and lists."""

import hashlib
from collections.abc import Sequence
from weakref import WeakKeyDictionary

import pytest

from cluster.protocol.messages import WireRecord
from cluster.protocol.replica import Admitted
from node.admission import Admission
from storage import IdTaken, Inserted, MemoryStore, StoreFull
from storage.index import Index
from tests.contracts import test_store_contract as contract
from tests.node.admission import test_admission as admission
from tests.planted.bug import SEEDS, Bug, case
from validator import Record


def listing_without_expiry(patch: pytest.MonkeyPatch) -> None:
    """Read pages as if the time were 0, so that no record seems to be expired."""
    page = MemoryStore.page

    def everything(self: MemoryStore, after: bytes, wall_ms: int, count_max: int) -> list[Record]:
        return page(self, after, 0, count_max)

    patch.setattr(MemoryStore, "page", everything)


def new_time_stamp_on_relay(patch: pytest.MonkeyPatch) -> None:
    """Replace the time stamp of records from peers by the time of arrival."""
    admit = Admission.admit

    def stamp(self: Admission, records: Sequence[WireRecord], peer: str, wall_ms: int) -> Admitted:
        return admit(self, [WireRecord(r.id, r.raw, r.signature, wall_ms) for r in records], peer, wall_ms)

    patch.setattr(Admission, "admit", stamp)


def md5_identity(patch: pytest.MonkeyPatch) -> None:
    """Use the MD5 of the text as digest, twice, to fill 32 bytes."""

    def of(id: str, raw: str, signature: str, time_stamp: int, *label: object) -> Record:
        digest = 2 * hashlib.md5(raw.encode()).digest()
        return Record(id, raw, signature, time_stamp.to_bytes(8, "big") + digest)

    patch.setattr(Record, "of", staticmethod(of))


def tidied_on_the_way(patch: pytest.MonkeyPatch) -> None:
    """Change the signatures of records from peers to upper case."""
    admit = Admission.admit

    def tidy(self: Admission, records: Sequence[WireRecord], peer: str, wall_ms: int) -> Admitted:
        tidied = [WireRecord(r.id, r.raw, r.signature.upper(), r.time_stamp) for r in records]
        return admit(self, tidied, peer, wall_ms)

    patch.setattr(Admission, "admit", tidy)


def first_arrival_wins(patch: pytest.MonkeyPatch) -> None:
    """Always answer `IdTaken` if the store already has a record with the same id."""
    add_many = MemoryStore.add_many

    def keep(
        self: MemoryStore, records: Sequence[Record], wall_ms: int, first_stays: bool = True
    ) -> list[Inserted | IdTaken | StoreFull]:
        return add_many(self, records, wall_ms, True)

    patch.setattr(MemoryStore, "add_many", keep)


def loser_comes_back(patch: pytest.MonkeyPatch) -> None:
    """Keep a replaced record in the pages of its store."""
    add_many, page = MemoryStore.add_many, MemoryStore.page
    losers: WeakKeyDictionary[MemoryStore, list[Record]] = WeakKeyDictionary()

    def note_losers(self, records, wall_ms, first_stays=False):
        answers = add_many(self, records, wall_ms, first_stays)
        for answer in answers:
            if isinstance(answer, Inserted) and answer.loser is not None:
                losers.setdefault(self, []).append(answer.loser)
        return answers

    def page_with_losers(self, after, wall_ms, count_max):
        records = page(self, after, wall_ms, count_max) + [r for r in losers.get(self, []) if r.key > after]
        return sorted(records, key=lambda record: record.key)[:count_max]

    patch.setattr(MemoryStore, "add_many", note_losers)
    patch.setattr(MemoryStore, "page", page_with_losers)


def page_from_not_after(patch: pytest.MonkeyPatch) -> None:
    """Begin a page with the given key, not after it."""
    after = Index.after

    def from_on(self: Index, key: bytes, count_max: int) -> list[bytes]:
        found = after(self, key, count_max)
        rank = self.rank(key)
        at = self.keys(rank, min(rank + 1, len(self)))
        return [key, *found][: max(count_max, 0)] if at[:1] == [key] else found

    patch.setattr(Index, "after", from_on)


BUGS = (
    Bug(
        "expired records in lists",
        "an expired record is listed until the node removes it",
        listing_without_expiry,
        SEEDS,
        "which has expired",
    ),
    Bug(
        "new time stamp at each node",
        "a node that passes a record on changes its time stamp",
        new_time_stamp_on_relay,
        SEEDS,
        "nobody posted",
    ),
    Bug(
        "MD5 as digest",
        "two records whose texts have the same MD5 count as one",
        md5_identity,
        case(admission.test_md5_twins_under_two_ids_are_both_kept),
    ),
    Bug(
        "changed signatures",
        "a node that passes a record on changes its signature to upper case",
        tidied_on_the_way,
        SEEDS,
        "nobody posted",
    ),
    Bug(
        "the first record wins",
        "if two records have the same id, each node keeps the one that arrived first",
        first_arrival_wins,
        SEEDS,
        "stores differ|told to forget|is ready without",
    ),
    Bug(
        "the losing record comes back",
        "of two records with the same id, the losing one is still listed",
        loser_comes_back,
        SEEDS,
        "lists an id twice|told to forget",
    ),
    Bug(
        "overlapping pages",
        "a page begins with the last record of the page before",
        page_from_not_after,
        case(contract.test_pages_resume_after_the_last_key, MemoryStore),
    ),
)
