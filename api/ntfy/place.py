"""Find the position from which an ntfy client resumes reading, given the last message that it has seen.

The client may have seen that message on another node, and nodes receive records in different orders. So this
node also resends the few seconds before that message. Clients recognise duplicates by their ids.
"""

from bisect import bisect_left
from typing import Final

import trio

from api.feeds.cursor import Position
from api.ntfy.message_id import CHOSEN_MS_MAX, id_of, time_of
from node.exports import Node
from validator import FUTURE_MS_MAX

MARGIN_MS: Final = 10_000
"""When a client reconnects, the node goes back this many milliseconds before the client's last message, so
that the client misses nothing."""

STEP_MS: Final = 10_000
"""The distance, in milliseconds, between two entries in the index from times to record numbers. Smaller steps
repeat fewer messages but need more memory. This value needs 1 MB for a day."""

SCAN_RECORDS: Final = 250
"""How many records to read before other tasks run."""


class Places:
    """Find records by their time, so that an ntfy client can continue reading where it stopped.

    The index for this search is updated only when a client needs it. Each record is indexed once.
    """

    def __init__(self, node: Node) -> None:
        self._node = node
        self._times: list[int] = []
        self._numbers: list[int] = []
        self._read = 0

    async def after(self, message_id: str, *, exact: bool) -> Position:
        """Return where a client continues reading, if the last message that it saw was `message_id`.

        Normally, the client gets the few seconds before that message again.

        Args:
            exact: if this node has the message, resume directly after it and resend nothing. The client can
                then miss messages that its previous node received in a different order.
        """
        time_ms = time_of(message_id)
        if time_ms > self._node.wall_ms() + FUTURE_MS_MAX:  # no node has made this id
            return Position(quiet_until=self._node.store_statistics().seq)
        number = await self._before(time_ms - MARGIN_MS)
        return Position(await self._number_of(message_id, number) or number if exact else number)

    async def latest(self, topics: tuple[str, ...]) -> Position:
        """Return the position from which a client must read to get the latest message of each topic."""
        found: dict[str, int] = {}
        number = 0
        while arrived := self._node.arrivals(number, SCAN_RECORDS):
            for number, record in arrived:
                if record is not None and (topic := record.id.rpartition("/")[0]) in topics:
                    found[topic] = number
            await trio.lowlevel.checkpoint()
        return Position(min(found.values(), default=number + 1) - 1)

    async def _before(self, time_ms: int) -> int:
        """Return a sequence number such that all records posted since `time_ms` have higher numbers."""
        await self._mark()
        # A mark has a later time than all records that arrived before it. So no record that arrived earlier
        # than the last mark before `time_ms` was posted after that time.
        index = bisect_left(self._times, time_ms)
        return self._numbers[index - 1] if index else 0

    async def _mark(self) -> None:
        """Update the index that finds records by time: add new records and remove expired entries."""
        while arrived := self._node.arrivals(self._read, SCAN_RECORDS, withdrawals=True):
            for number, record in arrived:
                if record is None or (self._times and record.time_stamp < self._times[-1] + STEP_MS):
                    continue
                self._times.append(record.time_stamp)
                self._numbers.append(number)
            self._read = arrived[-1][0]
            await trio.lowlevel.checkpoint()
        over = bisect_left(self._times, self._node.wall_ms() - self._node.config.ttl_ms)
        del self._times[:over], self._numbers[:over]

    async def _number_of(self, message_id: str, number: int) -> int:
        """Search the records after sequence number `number` for the ntfy message `message_id`.

        Return the sequence number of the matching record, or 0 if there is none.
        """
        time_ms = time_of(message_id)
        while arrived := self._node.arrivals(number, SCAN_RECORDS):
            for number, record in arrived:
                if (
                    record is not None
                    and abs(record.time_stamp - time_ms) <= CHOSEN_MS_MAX
                    and id_of(record.id, record.time_stamp, record.digest.hex()) == message_id
                ):
                    return number
            await trio.lowlevel.checkpoint()
        return 0
