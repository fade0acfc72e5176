"""What a node needs from a store that persists its records: see `Store.durability`."""

from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from validator import Record


@dataclass(slots=True)
class JournalReport:
    """The outcome of loading the journal at startup.

    Attributes:
        expired: expired records that are still in the file.
        left_out: records beyond the store's limits. They stay in the file.
        damage: what was found damaged, or "".
        damaged_path: where the damaged file was moved, if it had to be replaced.
        expired_plans: plans that were not loaded. They may be due all the same.
        last_expired: the newest of the expired records, oldest first. Some may never have been forwarded.
    """

    path: Path
    restored: int = 0
    expired: int = 0
    left_out: int = 0
    damage: str = ""
    damaged_path: Path | None = None
    expired_plans: list[Record] = field(default_factory=list[Record], repr=False, compare=False)
    last_expired: list[Record] = field(default_factory=list[Record], repr=False, compare=False)

    def take_last_expired(self) -> list[Record]:
        records, self.last_expired = self.last_expired, []
        return records

    def take_expired_plans(self) -> list[Record]:
        plans, self.expired_plans = self.expired_plans, []
        return plans


class Writer(Protocol):
    """The progress of a store's background writes.

    Attributes:
        durable_seq: all records up to this sequence number are on disk.
        on_change: set by the node. Call it after each attempt to write, from any thread.
    """

    durable_seq: int
    on_change: Callable[[], None]

    @property
    def waiting(self) -> int:
        """How many records are not on disk yet."""
        ...

    @property
    def trouble(self) -> str:
        """Why writes fail, or ""."""
        ...

    def names_file(self, content: bytes) -> bool:
        """Return whether a saved or queued record names this `Manifest.content`, so its blob must stay."""
        ...


class Durability(Protocol):
    report: JournalReport

    @property
    def writer(self) -> Writer: ...

    def commit_number(self, record: Record) -> int:
        """Return the `Writer.durable_seq` at which the record is on disk, or 0 if it is already."""
        ...

    def doubt_clock(self) -> None:
        """Delay deleting expired records from disk, because the wall clock may be wrong."""
        ...

    def read_saved(self, after: Record | None, wall_ms: int, count_max: int) -> list[Record]:
        """Return the next records on disk that the cluster's TTL has not ended, oldest first.

        They need not be in the store: a clock that was ahead may have ended them there. Call it in a thread.
        """
        ...
