"""Which records wait for one rule. Every node keeps this, since any may become the sender."""

from collections import deque
from collections.abc import Iterator
from hashlib import sha256
from heapq import heapify, heappop, heappush
from typing import Final, NamedTuple

from cluster.protocol.engine_io import Now
from node.checks.checks import Checks
from node.members.notices import PREFIX as MACHINES
from node.notify import flood
from node.notify.message import Message, message_of, priority_in
from node.notify.notes import KEY_BYTES, Receipt
from node.notify.rule import Rule
from storage import Store
from validator import Record
from validator.series import (
    ENDED_TAG,
    MISSING_TAG,
    RECOVERED_TAG,
    ending_of,
    is_member,
    is_notice,
    is_planned,
    name_of,
    rank_of,
    tags_in,
)

# A record that arrives later than this waits a while, because its receipt may be behind it.
LATE_MS, LATE_WAIT_S = 2_000, 3.0

# A record that a service has refused this often lets the others go first.
REFUSALS_MAX: Final = 3

_MACHINE_PRIORITY: Final = 4


class Item(NamedTuple):
    """A record to send, or with `is_correction` the tombstone of an alarm that was sent.

    Attributes:
        series: its name, and whether it is a notice; None if no other record can outdate it.
        rank: its place in that series.
    """

    time_stamp: int
    key: bytes
    record: Record
    lane: str
    series: tuple[str, bool] | None
    rank: tuple[int, int]
    priority: int
    is_alarm: bool = False
    is_correction: bool = False

    @property
    def name(self) -> str:
        return self.series[0] if self.series else self.record.id


class Backlog:
    """`expired` counts the records that ended while they waited."""

    def __init__(self, rule: Rule, store: Store, checks: Checks, ttl_ms: int) -> None:
        self.expired = 0
        self._rule = rule
        self._store = store
        self._checks = checks
        self._ttl_ms = ttl_ms
        self._items: dict[bytes, Item] = {}
        self._refusals: dict[bytes, int] = {}
        # These three may hold items that no longer wait. A lane is a heap of `place_of`.
        self._lanes: dict[str, list[tuple[int, int, bytes]]] = {lane: [] for lane in flood.GAP_MS_MAX}
        self._late = deque[tuple[float, Item]]()
        self._withheld: list[Item] = []
        # The first number of each value is a time stamp, by which `prune` forgets it.
        self._sent: dict[bytes, tuple[int]] = {}
        self._sent_alarms: dict[str, tuple[int, str, int]] = {}  # name and `planned`, by id
        self._sent_ranks: dict[tuple[str, bool], tuple[int, tuple[int, int]]] = {}
        self._rows: dict[str, tuple[int, int]] = {}  # how many notices in a row, by name

    def __len__(self) -> int:
        return len(self._items)

    def note_record(self, record: Record, now: Now) -> None:
        """Take a visible record, or the tombstone of one."""
        if record.is_tombstone:
            self._note_tombstone(record, now)
        elif item := self._item(record):
            self._add(item, now, is_late=now.wall_ms - record.time_stamp > LATE_MS)

    def note_receipt(self, receipt: Receipt, time_stamp: int, now: Now) -> None:
        for at in range(0, len(receipt.keys), KEY_BYTES):
            self._sent[key := receipt.keys[at : at + KEY_BYTES]] = (time_stamp,)
            if item := self._items.pop(key, None):
                self._note_sent(item)
        for id, name, planned in receipt.alarms:
            self._sent_alarms[id] = time_stamp, name, planned
            if (held := self._store.get(id, now.wall_ms)) is not None and held.is_tombstone:
                self._note_tombstone(held, now)

    def note_refusal(self, item: Item) -> None:
        before, heap = self.place_of(item), self._lanes[item.lane]
        self._refusals[item.key] = self._refusals.get(item.key, 0) + 1
        if self.is_set_back(item) and before in heap:
            heap[heap.index(before)] = self.place_of(item)
            heapify(heap)

    def place_of(self, item: Item) -> tuple[int, int, bytes]:
        """The oldest comes first, but those that were often refused come last, and take turns."""
        return max(self._refusals.get(item.key, 0) + 1 - REFUSALS_MAX, 0), item.time_stamp, item.key

    def is_set_back(self, item: Item) -> bool:
        return self._refusals.get(item.key, 0) >= REFUSALS_MAX

    def first(self, lane: str, now: Now, *, is_away: bool) -> Item | None:
        """Return the first item that may go. A node that `is_away` withholds alarms until it is back."""
        while self._withheld and not is_away:
            self._late.append((now.s + LATE_WAIT_S, self._withheld.pop()))
        while self._late and self._late[0][0] <= now.s:
            self._queue(self._late.popleft()[1])
        heap = self._lanes[lane]
        while heap:
            if (item := self._items.get(heap[0][2])) is not None and self._still_waits(item, now.wall_ms):
                if not (is_away and item.is_alarm):
                    return item
                self._withheld.append(item)
            heappop(heap)
        return None

    def all_of(self, lane: str, now: Now, *, is_away: bool) -> Iterator[Item]:
        for _, _, key in self._lanes[lane]:
            item = self._items.get(key)
            if item is not None and not (is_away and item.is_alarm) and self._still_waits(item, now.wall_ms):
                yield item

    def length_at_most(self, lane: str) -> int:
        return len(self._lanes[lane])

    def message_of(self, item: Item) -> Message:
        if not item.is_correction:
            return message_of(item.record)
        text = f"{item.name} reports again"
        return Message(f"{item.name}~{item.key.hex()}", "", text, tags=(RECOVERED_TAG,), sequence=item.name)

    def prune(self, wall_ms: int) -> None:
        """Forget what has ended. This takes a pass over all that is kept."""
        for item in list(self._items.values()):
            self._still_waits(item, wall_ms)
        for heap in self._lanes.values():
            heap[:] = [each for each in heap if each[2] in self._items]
            heapify(heap)
        self._refusals = {key: count for key, count in self._refusals.items() if key in self._items}
        floor_ms = wall_ms - self._ttl_ms
        self._sent = {key: value for key, value in self._sent.items() if value[0] > floor_ms}
        self._sent_alarms = {key: value for key, value in self._sent_alarms.items() if value[0] > floor_ms}
        self._sent_ranks = {key: value for key, value in self._sent_ranks.items() if value[0] > floor_ms}
        self._rows = {key: row for key, row in self._rows.items() if row[0] > wall_ms - flood.ROW_GAP_MS}

    def _item(self, record: Record) -> Item | None:
        name, attributes = name_of(record), record.attributes
        tags, priority = tags_in(attributes), priority_in(attributes)
        # The alarms that earlier releases plan have no tag.
        is_alarm = MISSING_TAG in tags or (is_planned(record) and self._checks.is_expected(name))
        notice, judged = is_alarm or is_notice(record), priority
        if RECOVERED_TAG in tags or ENDED_TAG in tags:  # whoever got the alarm must get its end
            check = self._checks.definition(name)
            of_alarm = priority_in(check.attributes) if check else _MACHINE_PRIORITY
            judged = max(priority, of_alarm if check or name.startswith(MACHINES) else 5)
        if ending_of(record) or not any(self._rule.takes(each, judged, notice) for each in (record.id, name)):
            return None
        if notice:
            self._count_notice(name, record.time_stamp)
        lane = self._lane_of(name) if notice else flood.OTHERS
        # A webhook gets every value, and can order them by their time stamps.
        series = (name, notice) if is_member(record) and (notice or not self._rule.is_webhook) else None
        rank = rank_of(record)[0], record.time_stamp
        return Item(
            record.time_stamp, record.digest[:KEY_BYTES], record, lane, series, rank, priority, is_alarm
        )

    def _count_notice(self, name: str, time_stamp: int) -> None:
        last_ms, count = self._rows.get(name, (0, 0))
        count = count + 1 if time_stamp - last_ms < flood.ROW_GAP_MS else 1
        self._rows[name] = max(last_ms, time_stamp), count

    def _lane_of(self, name: str) -> str:
        if self._rows.get(name, (0, 0))[1] > flood.ROW_MAX:
            return flood.REPEATS
        return flood.MACHINES if name.startswith(MACHINES) else flood.NOTICES

    def _note_tombstone(self, tombstone: Record, now: Now) -> None:
        if (sent := self._sent_alarms.get(tombstone.id)) is not None:
            _, name, planned = sent
            key = sha256(f"correction {planned} {name}".encode()).digest()[:KEY_BYTES]
            at, series, lane = tombstone.time_stamp, (name, True), self._lane_of(name)
            item = Item(at, key, tombstone, lane, series, (planned + 1, 0), 3, is_correction=True)
            self._add(item, now, is_late=True)  # a recovery may follow, and make it needless

    def _add(self, item: Item, now: Now, *, is_late: bool) -> None:
        if item.key in self._sent:
            self._note_sent(item)
        elif item.key not in self._items:
            self._items[item.key] = item
            if is_late:
                self._late.append((now.s + LATE_WAIT_S, item))
            else:
                self._queue(item)

    def _queue(self, item: Item) -> None:
        if item.key in self._items:
            heappush(self._lanes[item.lane], self.place_of(item))

    def _note_sent(self, item: Item) -> None:
        if item.series is not None and not self._is_outdated(item):
            self._sent_ranks[item.series] = item.time_stamp, item.rank

    def _is_outdated(self, item: Item) -> bool:
        newest = self._sent_ranks.get(item.series) if item.series else None
        return newest is not None and item.rank < newest[1]

    def _still_waits(self, item: Item, wall_ms: int) -> bool:
        """Drop the item if it is expired, retracted or outdated."""
        has_ended = item.record.ends_at(self._ttl_ms) <= wall_ms
        if item.is_correction:
            # A client may have retracted a true alarm, or the whole check.
            status = self._checks.status(item.name, wall_ms)
            waits = status is not None and status.last_alert is None and status.report.planned >= item.rank[0]
        else:
            waits = self._store.has(item.record.digest)
        if waits and not has_ended and not self._is_outdated(item):
            return True
        self.expired += has_ended
        del self._items[item.key]
        return False
