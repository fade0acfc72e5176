"""Keep what the senders owe to late recipients in the data directory, so that a restart loses none of it."""

from functools import partial
from pathlib import Path
from typing import Final, Literal

import msgspec

from cluster.saving import Saver
from eventbus import Wakeup
from eventbus.log import Logger
from node.apps.alerts.notify.forwarder import Forwarder
from node.apps.alerts.notify.late_recipients import Debt
from storage.data_dir import LATE_NAME, replace_file

_log = Logger("dayfly.node")

# Nobody waits for the removal of what has expired or was overtaken, so that is saved within this time.
CHECK_S: Final = 5.0


class _Saved(msgspec.Struct):
    version: Literal[1]
    rules: dict[str, Debt]


def read_debts(data_dir: Path) -> dict[str, Debt]:
    """Return the saved debts, by the key of the rule."""
    path = data_dir / LATE_NAME
    try:
        return msgspec.json.decode(path.read_bytes(), type=_Saved).rules
    except FileNotFoundError:
        return {}
    except (OSError, ValueError) as error:
        _log.error(
            "cannot read which recipients lack alerts; they miss those", path=str(path), error=str(error)
        )
        return {}


class SavedLate:
    """Keeps the file up to date. It is first written when a recipient is late."""

    def __init__(self, data_dir: Path, forwarder: Forwarder) -> None:
        self._path = data_dir / LATE_NAME
        self._forwarder = forwarder
        self._written = Wakeup()
        self._saver = Saver(
            lambda why: _log.error("cannot save which recipients lack alerts; check the disk", error=why)
        )

    async def keep(self) -> None:
        """Save each change, until cancelled."""
        await self._saver.run(self._save, every_s=CHECK_S)

    async def wait_until_saved(self) -> None:
        """Wait until the file has the present debts, unless the disk fails."""
        while self._forwarder.debts() != self._forwarder.saved_debts:
            self._saver.changed.notify()
            await self._written.wait()
            if self._saver.error:
                return

    async def _save(self) -> None:
        if (debts := self._forwarder.debts()) != self._forwarder.saved_debts:
            data = msgspec.json.encode(_Saved(1, debts)) + b"\n"
            if await self._saver.write(partial(replace_file, self._path, data)):
                self._forwarder.saved_debts = debts
        self._written.notify()
