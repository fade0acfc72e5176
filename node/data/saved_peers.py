"""Save the addresses of peers, so that a restarted node finds its cluster."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import structlog
import trio

from cluster.address import parse_address
from eventbus import Wakeup
from storage import PEERS_NAME, read_peers, write_peers

_log = structlog.get_logger("dayfly.node")

# An empty file that exists while the node has peers that it cannot dial, such as homes behind NAT.
CALLERS_NAME = "callers"
CALLERS_EVERY_S = 1.0

SAVE_EVERY_S = 60.0
# Between two writes, however often links come up.
SAVE_GAP_S = 1.0


class SavedPeers:
    """Does nothing without a data directory."""

    def __init__(self, data_dir: Path | None) -> None:
        self._path = None if data_dir is None else data_dir / PEERS_NAME
        self._written: Sequence[str] = ()
        self._error = ""
        self.linked = Wakeup()  # notify it when a link comes up

    def read(self) -> tuple[str, ...]:
        return () if self._path is None else tuple(a for a in read_peers(self._path) if _is_address(a))

    async def keep(self, known: Callable[[], Sequence[str]]) -> None:
        """Save `known()` after each new link and periodically, until cancelled."""
        next_s = trio.current_time()
        while self._path is not None:
            with trio.move_on_after(SAVE_EVERY_S):
                await self.linked.take()
                await trio.sleep(max(next_s - trio.current_time(), 0))
            await self.write(known())
            next_s = trio.current_time() + SAVE_GAP_S

    def had_callers(self) -> bool:
        return self._path is not None and self._path.with_name(CALLERS_NAME).exists()

    async def keep_callers(self, has_callers: Callable[[], bool]) -> None:
        saved = self.had_callers()
        while self._path is not None:
            await trio.sleep(CALLERS_EVERY_S)
            if saved != (wanted := has_callers()):
                mark = self._path.with_name(CALLERS_NAME)
                change = partial(mark.touch, 0o600) if wanted else partial(mark.unlink, missing_ok=True)
                with suppress(OSError):  # the journal reports a bad disk, and this is tried again
                    await trio.to_thread.run_sync(change, abandon_on_cancel=True)
                    saved = wanted

    async def write(self, addresses: Sequence[str]) -> None:
        # Without connections, the old addresses are needed to find the cluster again.
        if self._path is None or not addresses or addresses == self._written:
            return
        try:
            # Abandoned on cancel, so that a stalled disk cannot delay shutdown.
            await trio.to_thread.run_sync(write_peers, self._path, addresses, abandon_on_cancel=True)
            self._written, self._error = addresses, ""
        except OSError as error:
            before, self._error = self._error, error.strerror or str(error)
            if self._error != before:
                _log.warning("cannot save the addresses of peers", path=str(self._path), error=self._error)


def _is_address(text: str) -> bool:
    try:
        return parse_address(text)[1] > 0
    except ValueError:
        return False
