"""The token table in the data directory.

JSON lines: a header with the format's version and the SHA-256 of the rest, then one entry a line. Without
the checksum, a flipped bit could widen a prefix, and a lost line revive a token.
"""

from collections.abc import Sequence
from contextlib import suppress
from hashlib import sha256
from pathlib import Path

import msgspec
import structlog

from cluster.tokens.entry import Entry
from storage import system
from storage.data_dir import TOKENS_NAME, replace_file

_log = structlog.get_logger("dayfly.node")

VERSION = 1
SET_ASIDE_NAME = "tokens-unreadable.jsonl"


class _Header(msgspec.Struct):
    version: int
    sha256: str = ""


class SavedTokens:
    def __init__(self, data_dir: Path) -> None:
        self.path = data_dir / TOKENS_NAME

    def read(self) -> list[Entry]:
        """A file that cannot be read counts as empty, and is set aside."""
        try:
            return _decode(self.path.read_bytes())
        except FileNotFoundError:
            return []
        except (OSError, ValueError, RecursionError, msgspec.DecodeError) as error:
            with suppress(OSError):
                system.replace(self.path, self.path.with_name(SET_ASIDE_NAME))
            _log.error(
                "cannot read the saved tokens; they are refused until a peer has sent its table",
                path=str(self.path),
                error=str(error),
                set_aside=SET_ASIDE_NAME,
            )
            return []

    def write(self, entries: Sequence[Entry]) -> None:
        """Blocks until the file is durable. Raises OSError."""
        # One call for each entry, so that this thread lets the event loop run in between.
        body = b"".join([msgspec.json.encode(entry) + b"\n" for entry in entries])
        header = msgspec.json.encode(_Header(VERSION, sha256(body).hexdigest()))
        replace_file(self.path, header + b"\n" + body)


def _decode(data: bytes) -> list[Entry]:
    first, _, body = data.partition(b"\n")
    header = msgspec.json.decode(first, type=_Header)
    if header.version != VERSION:
        raise ValueError(f"its format is {header.version}, and this release reads only {VERSION}")
    if header.sha256 != sha256(body).hexdigest():
        raise ValueError("its checksum is wrong")
    return msgspec.json.Decoder(Entry).decode_lines(body)
