"""Save the time now and then, so that a restarted member can tell how far its clock has moved.

The time is saved only if there is a reason to trust it: a peer agrees with the clock, the time is within
`FAR_MS` of the saved time, or no peer has disputed the clock for a day.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, Literal

import msgspec
import trio

from cluster.membership.clock_disputes import FAR_MS
from cluster.protocol.engine_io import Now
from cluster.registry.machines import MEMBER, TimeMs
from cluster.saving import Saver
from cluster.service import ClusterService
from storage.data_dir import read_text, replace_file

CLOCK_NAME: Final = "clock.json"

CHECK_S: Final = 5.0
SAVE_EVERY_MS: Final = 3_600_000

# A member that has just started may yet meet one that disputes its clock.
FIRST_SAVE_S: Final = 120.0

# After this long without a dispute, a lone node believes its clock whatever it has saved.
BELIEVED_AFTER_S: Final = 86_400.0


class _Saved(msgspec.Struct):
    version: Literal[1]
    wall_ms: TimeMs


class SavedClock:
    """Keeps `ClockDisputes.saved_ms`. It does nothing without a data directory.

    A time that is in doubt is not saved, or a second restart would make a wrong clock credible.
    """

    def __init__(self, data_dir: Path | None, cluster: ClusterService, clock: Callable[[], Now]) -> None:
        self._path = None if data_dir is None else data_dir / CLOCK_NAME
        self._disputes = cluster.clock_disputes
        self._clock = clock
        self._written_ms: int | None = None
        if self._path is None:
            return
        with suppress(OSError, ValueError):
            self._written_ms = msgspec.json.decode(read_text(self._path), type=_Saved).wall_ms
        self._disputes.saved_ms = self._written_ms
        if self._written_ms is None:
            # The file is missing or damaged, but each version in the registry is a time too. This node's own
            # entry may be from this start.
            own_key = f"{MEMBER}/{cluster.registry.machines.own_id}"
            versions = (entry.version for entry in cluster.registry.table if entry.key != own_key)
            self._disputes.saved_ms = max(versions, default=None)

    async def keep(self) -> None:
        """Save the time every hour while it is credible, until cancelled."""
        if self._path is None:
            return
        saver = Saver()  # It logs nothing, because the journal reports a bad disk.
        undisputed_since_s = self._clock().s
        while True:
            now = self._clock()
            if self._disputes.disputing_members(now):
                undisputed_since_s = now.s
            if self._is_credible(now.wall_ms, now.s - undisputed_since_s):
                self._disputes.saved_ms = now.wall_ms
            saved_ms = self._disputes.saved_ms
            if saved_ms is not None and self._is_due(saved_ms):
                data = msgspec.json.encode(_Saved(1, saved_ms)) + b"\n"
                if await saver.write(partial(replace_file, self._path, data)):
                    self._written_ms = saved_ms
            await trio.sleep(CHECK_S)

    def _is_due(self, saved_ms: int) -> bool:
        return self._written_ms is None or abs(saved_ms - self._written_ms) >= SAVE_EVERY_MS

    def _is_credible(self, wall_ms: int, undisputed_s: float) -> bool:
        saved_ms = self._disputes.saved_ms
        if saved_ms is None or self._disputes.has_witness or undisputed_s >= BELIEVED_AFTER_S:
            return True
        return undisputed_s >= FIRST_SAVE_S and saved_ms <= wall_ms <= saved_ms + FAR_MS
