"""Keep `FutureReports.waits` in the data directory, so that restarts cannot put off an alarm for ever.

The file is written only while a check's last report lies in the future. Time that is not saved, and an
unreadable file, make the alarm come later and never sooner.
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final, Literal

import msgspec
import trio

from cluster.protocol.engine_io import Now
from cluster.saving import Saver
from node.apps.alerts.checks.future_reports import FutureReports, Wait
from storage.data_dir import WAITS_NAME, replace_file

SAVE_EVERY_S: Final = 30.0


class _Saved(msgspec.Struct):
    version: Literal[1]
    waits: dict[str, Wait]


def read_waits(data_dir: Path) -> dict[str, Wait]:
    try:
        return msgspec.json.decode((data_dir / WAITS_NAME).read_bytes(), type=_Saved).waits
    except OSError, ValueError:
        return {}


async def keep_waits(data_dir: Path, reports: FutureReports, clock: Callable[[], Now]) -> None:
    """Count the time that the node runs, and save each change, until cancelled."""
    saver = Saver()  # It logs nothing, because the journal reports a bad disk.
    saved, counted_s = reports.waits, clock().s
    while True:
        now = clock()
        reports.count_wait(round((now.s - counted_s) * 1000), now.wall_ms)
        waits, counted_s = reports.waits, now.s
        if waits != saved:
            data = msgspec.json.encode(_Saved(1, waits)) + b"\n"
            if await saver.write(partial(replace_file, data_dir / WAITS_NAME, data)):
                saved = waits
        await trio.sleep(SAVE_EVERY_S)
