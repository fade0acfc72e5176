"""Finds the moment of the call to `watch` in a node's records, at the first contact.

The client knows how long ago the call was, and subtracts that from the node's clock. The node read its clock
before its answer arrived, so the result is too early by that delay, and never too late. Records that the node
holds with an earlier time stamp are old. What arrives after the first contact is new, unless it is stamped
more than `BEFORE_NOW_MS` before the start.
"""

import math
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress

from msgspec.structs import replace

from dayfly.client.http.encoding import with_query
from dayfly.client.progress import WatchState
from dayfly.client.request import LISTING_LIMIT
from dayfly.client.selection import Selection
from dayfly.client.watching.absence import Absence, NodeClock
from dayfly.client.watching.stream import Streams
from node.http_client.media_types import NDJSON
from node.inputs.duration import duration_s
from node.schema.records import ReceivedRecord, RecordPage
from node.schema.results import Receipt

# Clocks may be 60 s apart, so a new record can be stamped that far back. A watch from `now` marks the old
# records in this window as seen.
BEFORE_NOW_MS = 60_000


class Start:
    """Where a watch begins.

    Args:
        posted: the client's latest posts. They are old, even if they were stamped within the delay.

    Attributes:
        state: the first state of the watch.
    """

    def __init__(self, since: str, resume: WatchState | None, posted: Iterable[Receipt]) -> None:
        self._called_s = time.monotonic()
        self._posted = {(receipt.id, receipt.time_stamp) for receipt in posted}
        now_ms = time.time_ns() // 1_000_000
        if resume is not None and resume.called_ms and since in ("now", resume.since):
            self._called_s -= max(now_ms + 1 - resume.called_ms, 0) / 1000
            self._posted.clear()
            self.state = resume
        else:
            self.state = replace(resume or WatchState({}), since=since, called_ms=now_ms)

    def from_call(self, since: str) -> str:
        """Lengthen a time span such as `10m` by the time since the call. Return other texts unchanged."""
        if since.rstrip()[-1:].isalpha():
            with suppress(ValueError):
                return f"{math.ceil(duration_s(since) * 1000) + self._elapsed_ms()}ms"
        return since

    def resolve_now(
        self, streams: Streams, selection: Selection, absence: Absence, *, retractions: bool
    ) -> tuple[str, list[ReceivedRecord]]:
        """Return a cursor before the first new record, and the old records that may be sent nevertheless."""
        with streams.get("/v1/node") as response:
            elapsed_ms = self._elapsed_ms()
            clock = response.decode(NodeClock)
        absence.check(clock)
        start_ms = clock.wall_ms - elapsed_ms
        old = list[ReceivedRecord]()
        query = {"since": start_ms - BEFORE_NOW_MS, **selection.parameters, "limit": LISTING_LIMIT}
        with streams.get(with_query("/v1/records", {**query, "partial": 1})) as response:
            page = response.decode(RecordPage)
        cursor = page.next
        has_new = False
        for record in _all_records(streams, page, selection):
            is_old = record.time_stamp < start_ms or (record.id, record.time_stamp) in self._posted
            if is_old and selection.has(record):
                old.append(record)
            if not has_new:
                cursor = record.cursor
                has_new = not is_old
        # A cursor is `BOOT.SEQ.TIME` (api/feeds/cursor.py).
        boot, seq, floor = cursor.split(".")
        if has_new:
            seq = str(int(seq) - 1)
        if not clock.ready:
            # The node cannot list what it has yet to copy. It leaves that out if the time has 15 digits.
            floor = f"{start_ms:015}"
        elif retractions:
            seq = "0"  # The listing does not show where those since the call lie.
        return f"{boot}.{seq}.{floor}", old

    def _elapsed_ms(self) -> int:
        return math.ceil((time.monotonic() - self._called_s) * 1000)


def _all_records(streams: Streams, first: RecordPage, selection: Selection) -> Iterator[ReceivedRecord]:
    """Yield a listing. Its rest comes in one response, because behind a load balancer pages never end."""
    yield from first.records
    if first.more:
        path = with_query("/v1/records", {"since": first.next, **selection.parameters})
        with streams.get(path, {"accept": NDJSON}) as response:
            for _, record in response.items(ReceivedRecord):
                yield record
