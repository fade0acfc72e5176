"""Find the records that have expired or were retracted while they waited to be sent.

A record waits in the batch that is retried, in the queue behind it, or unread in the feed's socket, where
its retraction is behind it. So after a delay, a node is asked about every record that was posted before the
delay's end. While batches follow each other quickly, nothing is asked.
"""

from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from typing import Final

import trio

from dayfly.bridges.aside import Unsendable
from dayfly.client import Client, NodeRefused, NodeUnreachable, ReceivedRecord, Retraction
from dayfly.client.exchange import Repeat, Request
from dayfly.client.http.encoding import record_path, with_query
from node.delivery.failure import Failure
from node.schema.records import RecordPage

# A longer time between two tries is a delay, as on a slow link or after a suspend.
_DELAY_MS: Final = 1_000
# A frozen node holds up a try for this long.
_ANSWER_S: Final = 5
# One listing answers for so many records of an outage. Its answer ages while they are sent.
_AHEAD_MAX: Final = 100


class WaitingRecords:
    """Checks the records of a watch on `prefix`. Call `gone` before each try."""

    def __init__(self, client: Client, prefix: str, wall_ms: Callable[[], int]) -> None:
        self._client = client
        self._prefix = prefix
        self._wall_ms = wall_ms
        self._last_try_ms = wall_ms()
        self._delay_end_ms = 0

    def gone(
        self, batch: Sequence[ReceivedRecord], wanted: Collection[ReceivedRecord], *, is_retry: bool
    ) -> list[tuple[ReceivedRecord, str]]:
        """Return those of the batch's `wanted` records that must not be sent, each with the reason."""
        now_ms = self._wall_ms()
        if is_retry or now_ms - self._last_try_ms > _DELAY_MS:
            self._delay_end_ms = max(now_ms, *(record.time_stamp for record in batch))
        waited = [each for each in wanted if each.time_stamp <= self._delay_end_ms]
        held, retracted = self._ask_about(batch, waited)
        self._last_try_ms = self._wall_ms()
        gone: list[tuple[ReceivedRecord, str]] = []
        for record in waited:
            if record.id in retracted:
                gone.append((record, "it was retracted meanwhile"))
            # If the node still has the record, this machine's clock is ahead.
            elif record.expires_at <= self._last_try_ms and held.get(record.id) != record.expires_at:
                gone.append((record, "it has expired meanwhile"))
        return gone

    def held_after(self, record: ReceivedRecord) -> set[str] | None:
        """Return the digests of the next living records, or None if no node can list them."""
        query = {"since": record.cursor, "prefix": self._prefix, "limit": _AHEAD_MAX}
        try:
            page = self._get(with_query("/v1/records", query), RecordPage)
        except NodeRefused, NodeUnreachable:
            return None
        return None if page.reset else {each.digest for each in page.records}

    def _ask_about(
        self, batch: Sequence[ReceivedRecord], waited: Sequence[ReceivedRecord]
    ) -> tuple[dict[str, int], set[str]]:
        """Return the expiry times of living records by id, and the retracted ids, as far as nodes answer."""
        held: dict[str, int] = {}
        retracted: set[str] = set()
        if len(waited) > 1:
            # One listing usually shows all but the first record, which saves a request for each.
            query = {"since": batch[0].cursor, "prefix": self._prefix, "limit": len(batch) - 1}
            with suppress(NodeRefused, NodeUnreachable):
                page = self._get(with_query("/v1/records", query), RecordPage)
                held = {record.id: record.expires_at for record in page.records}
        for id in [record.id for record in waited if record.id not in held]:
            try:
                held[id] = self._get(record_path(id), ReceivedRecord).expires_at
            except NodeUnreachable:
                break
            except NodeRefused as refused:
                if refused.status == 410:
                    retracted.add(id)
                elif refused.status >= 500:
                    break
        return held, retracted

    def _get[T](self, path: str, kind: type[T]) -> T:
        headers = {"accept": "application/json", "prefer": "caught-up"}
        request = Request("GET", path, None, headers, Repeat.ANY_TIME)
        with self._client.transport.ask(self._client.addresses, request, _ANSWER_S) as response:
            return response.decode(kind)


class OutageBacklog:
    """Finds the records that were retracted while their receiver was unreachable.

    Ask only about records that have waited for an outage, because each question transfers the text again.

    Args:
        prefix: that of the feed, if its records are sent in order. One request then answers for many,
            so the records that were posted while the backlog drained are checked too.
    """

    def __init__(self, client: Client, wall_ms: Callable[[], int], prefix: str | None = None) -> None:
        self._wall_ms = wall_ms
        self._waiting = WaitingRecords(client, prefix or "", wall_ms)
        self._outage_end_ms = 0
        self._drain_end_ms = 0  # when the last record of the outage had its turn
        self._is_in_order = prefix is not None
        self._held: set[str] | None = None  # It is None while each record needs its own question.

    def has_waited(self, record: ReceivedRecord, *, was_down: bool) -> bool:
        """Call this before each try. `was_down` tells of an outage since the previous try began."""
        if was_down:
            self._outage_end_ms = max(self._outage_end_ms, self._wall_ms(), record.time_stamp)
            self._held = set() if self._is_in_order else None
        # What is posted meanwhile waits behind the outage's records. Only those move the end, or a steady
        # stream would move it for ever. Out of order, a request for each post would slow the catch-up down.
        if self._is_in_order and record.time_stamp <= self._outage_end_ms:
            self._drain_end_ms = self._wall_ms()
        end_ms = max(self._outage_end_ms, self._drain_end_ms)
        return record.time_stamp <= end_ms and not isinstance(record, Retraction)

    def why_gone(self, record: ReceivedRecord) -> Unsendable | None:
        """Ask a node about a record. Return None if it is still to be sent."""
        if self._held and record.digest in self._held:
            return None
        for _, reason in self._waiting.gone([record], [record], is_retry=True):
            return Unsendable(reason)
        if self._held is not None and record.cursor:
            self._held = self._waiting.held_after(record)
        return None


class OutageFilter:
    """Wraps a sink's `send`, and skips the records that were retracted while its receiver was unreachable."""

    def __init__(
        self,
        send: Callable[[ReceivedRecord], Awaitable[Failure | None]],
        client: Client,
        wall_ms: Callable[[], int],
    ) -> None:
        self._send = send
        self._backlog = OutageBacklog(client, wall_ms)
        self._is_down = False

    async def send(self, record: ReceivedRecord) -> Failure | None:
        if self._backlog.has_waited(record, was_down=self._is_down):
            gone = await trio.to_thread.run_sync(self._backlog.why_gone, record, abandon_on_cancel=True)
            if gone is not None:
                return gone
        failure = await self._send(record)
        self._is_down = failure is not None and failure.unreachable
        return failure
