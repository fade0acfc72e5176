"""Remember which tokens have come unencrypted: a restart does not make them secret again."""

from contextlib import suppress
from pathlib import Path

import msgspec
import trio

from eventbus import Wakeup
from storage.data_dir import replace_file

FILE_NAME = "unencrypted.json"

VERSION = 1

# A full table takes 0.8 MB.
FILE_BYTES_MAX = 4 * 1024 * 1024

RETRY_S = 10.0


class _Saved(msgspec.Struct):
    version: int
    keys: list[bytes]


def read_unencrypted(data_dir: Path) -> set[bytes]:
    """A missing or damaged file counts as empty."""
    with suppress(OSError, msgspec.DecodeError), (data_dir / FILE_NAME).open("rb") as file:
        return set(msgspec.json.decode(file.read(FILE_BYTES_MAX), type=_Saved).keys)
    return set()


async def keep_unencrypted(data_dir: Path, keys: set[bytes], changed: Wakeup) -> None:
    """Save `keys` after each change, until cancelled."""
    while True:
        await changed.take()
        data = msgspec.json.encode(_Saved(VERSION, sorted(keys)))
        try:
            await trio.to_thread.run_sync(replace_file, data_dir / FILE_NAME, data, abandon_on_cancel=True)
        except OSError:  # the journal reports a bad disk
            await trio.sleep(RETRY_S)
            changed.notify()
