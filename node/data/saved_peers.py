"""Save the addresses of peers, so that a restarted node finds its cluster."""

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from cluster.address import parse_address
from cluster.saving import Saver
from eventbus.log import Logger
from storage import PEERS_NAME, read_peers, write_peers

_log = Logger("dayfly.node")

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
        self._written: Sequence[str] = self.read()
        self._forgotten: set[str] = set()
        self._saver = Saver(
            lambda why: _log.warning("cannot save the addresses of peers", path=str(self._path), error=why)
        )
        self.linked = self._saver.changed  # notify it when a link comes up

    def read(self) -> tuple[str, ...]:
        return () if self._path is None else tuple(a for a in read_peers(self._path) if _is_address(a))

    def forget(self, address: str) -> None:
        """Drop this address from the file, even if the node has no link."""
        self._forgotten.add(address)
        self._saver.changed.notify()

    async def keep(self, known: Callable[[], Sequence[str]]) -> None:
        """Save `known()` after each new link and periodically, until cancelled."""
        if self._path is not None:
            await self._saver.run(lambda: self.write(known()), every_s=SAVE_EVERY_S, gap_s=SAVE_GAP_S)

    def had_callers(self) -> bool:
        return self._path is not None and self._path.with_name(CALLERS_NAME).exists()

    async def keep_callers(self, has_callers: Callable[[], bool]) -> None:
        if self._path is None:
            return
        mark = self._path.with_name(CALLERS_NAME)
        saved = self.had_callers()
        saver = Saver()  # it logs nothing, because the journal reports a bad disk

        async def save() -> None:
            nonlocal saved
            if saved != (wanted := has_callers()):
                change = partial(mark.touch, 0o600) if wanted else partial(mark.unlink, missing_ok=True)
                if await saver.write(change):
                    saved = wanted

        await saver.run(save, every_s=CALLERS_EVERY_S)

    async def write(self, addresses: Sequence[str]) -> None:
        # Without connections, the old addresses are needed to find the cluster again.
        self._forgotten.difference_update(addresses)
        addresses = tuple(addresses or (a for a in self._written if a not in self._forgotten))
        if self._path is None or addresses == self._written:
            return
        if await self._saver.write(partial(write_peers, self._path, addresses)):
            self._written = addresses


def _is_address(text: str) -> bool:
    try:
        return parse_address(text)[1] > 0
    except ValueError:
        return False
