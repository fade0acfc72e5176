"""`peers.json`: addresses through which a restarted node finds its cluster. The file is optional."""

from collections.abc import Sequence
from pathlib import Path

import msgspec

from storage.data_dir import replace_file

# Four times the largest full mesh. One address that answers is enough.
SAVED_PEERS_MAX = 256

# A DNS name has at most 253 characters (RFC 1035, 2.3.4), and `:port` at most six.
ADDRESS_CHARS_MAX = 300

# More than Dayfly ever writes. A larger file is ignored.
PEER_FILE_BYTES_MAX = 128 * 1024


class _PeerFile(msgspec.Struct):
    peers: list[object] = []


def read_peers(path: Path) -> list[str]:
    """Return the saved addresses, the most useful first, or [] if the file is unusable."""
    try:
        with path.open("rb") as file:
            data = file.read(PEER_FILE_BYTES_MAX + 1)
        if len(data) > PEER_FILE_BYTES_MAX:
            return []
        peers = msgspec.json.decode(data, type=_PeerFile).peers
    except OSError, ValueError, RecursionError:  # msgspec's decode errors are ValueErrors
        return []
    return _presentable(peers)  # some of these may not be valid addresses


def write_peers(path: Path, addresses: Sequence[str]) -> None:
    """Replace the file with the first `SAVED_PEERS_MAX` of these `host:port`. Raises OSError."""
    data = msgspec.json.format(msgspec.json.encode(_PeerFile([*_presentable(addresses)]))) + b"\n"
    replace_file(path, data)


def _presentable(texts: Sequence[object]) -> list[str]:
    """Keep what looks like an address, without duplicates."""
    found: dict[str, None] = {}
    for text in texts:
        if isinstance(text, str) and 0 < len(text) <= ADDRESS_CHARS_MAX and text.isascii():
            if text.isprintable() and " " not in text:
                found[text] = None
            if len(found) == SAVED_PEERS_MAX:
                break
    return list(found)
