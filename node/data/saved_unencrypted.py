"""Remember which tokens have come unencrypted: a restart does not make them secret again."""

from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec

from cluster.saving import Saver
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
    saver = Saver(changed=changed)  # it logs nothing, because the journal reports a bad disk

    async def save() -> None:
        data = msgspec.json.encode(_Saved(VERSION, sorted(keys)))
        await saver.write(partial(replace_file, data_dir / FILE_NAME, data))

    await saver.run(save, retry_s=RETRY_S)
