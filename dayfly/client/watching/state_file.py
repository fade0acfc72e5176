"""The files of `--state`.

The state file is rewritten a few times a second, and must stay small.
So it only names the blocks of `WatchState.earlier`, by their hashes. They lie in a second file, which is
written first, and only when they change. A block that is missing, damaged or not named is not used, so the
second file can cause a repeat but never a gap.
"""

from hashlib import sha256
from pathlib import Path

import msgspec
from msgspec.structs import replace

from dayfly.client.progress import Progress, WatchState
from node.inputs.text import NotText, decode
from storage.data_dir import replace_file

# A state with 16,384 records and a hundred nodes is less than half as large.
STATE_BYTES_MAX = 1 << 20

# The first line of the second file. Each further line is a block.
_HEADER = b"dayfly seen 1"


class StateFile:
    def __init__(self, path: Path) -> None:
        self.path = path
        self._blocks_path = Path(f"{path}.seen")
        self._blocks: tuple[str, ...] | None = None  # those in the second file, once we have written it
        self._names: tuple[str, ...] = ()

    def read(self) -> WatchState | None:
        """Return None if the file does not exist. Raises OSError, or ValueError if it is damaged."""
        try:
            with self.path.open("rb") as file:
                data = file.read(STATE_BYTES_MAX + 1)
        except FileNotFoundError:
            return None
        if len(data) > STATE_BYTES_MAX:
            raise ValueError(f"it has more than {STATE_BYTES_MAX} bytes")
        if not data:
            raise ValueError("it is empty")
        try:
            state = msgspec.json.decode(decode(data), type=WatchState)
        except NotText as error:
            raise ValueError(f"it {error}") from None
        except RecursionError:
            raise ValueError("its JSON is nested too deeply; up to 64 levels always work") from None
        state = replace(state, earlier=self._read_blocks(state.earlier))
        Progress(state)  # raises ValueError if the file is damaged
        return state

    def write(self, state: WatchState) -> None:
        """Save the state. Raises OSError."""
        if state.earlier != self._blocks:
            blocks = [block.encode() for block in state.earlier]
            if blocks:
                replace_file(self._blocks_path, b"\n".join([_HEADER, *blocks]))
            else:
                self._blocks_path.unlink(missing_ok=True)
            self._blocks, self._names = state.earlier, tuple(map(_name, blocks))
        replace_file(self.path, msgspec.json.encode(replace(state, earlier=self._names)))

    def _read_blocks(self, names: tuple[str, ...]) -> tuple[str, ...]:
        try:
            lines = self._blocks_path.read_bytes().split(b"\n") if names else []
        except FileNotFoundError:
            return ()
        return tuple(line.decode() for line in lines if _name(line) in names)


def _name(block: bytes) -> str:
    return sha256(block).hexdigest()[:32]
