"""Keep a node's generated name across restarts."""

from contextlib import suppress
from pathlib import Path

from node.settings import values
from storage.data_dir import NODE_FILE_NAME, read_text, replace_file


def name_of_host(hostname: str, http_port: int) -> str:
    """Return the default name of a `--lan` node, or an empty text if the host's name is of no use.

    Nodes on one host differ in their HTTP port. Unlike the peer port, it does not depend on who starts first.
    """
    label = hostname.partition(".")[0]
    if not http_port or label.lower() in ("", "localhost", "(none)") or label.isdigit():
        return ""
    suffix = "" if http_port == 8080 else f"-{http_port}"
    try:
        return values.name(label[:58] + suffix)
    except ValueError:
        return ""


def saved_name(data_dir: Path | None, new: str) -> str:
    """Return the name of an earlier run, or else save and return `new`."""
    if data_dir is None:
        return new
    path = data_dir / NODE_FILE_NAME
    with suppress(OSError, ValueError):  # missing, or edited into an invalid name
        if saved := values.name(read_text(path)):
            return saved
    with suppress(OSError):  # if the disk is full, the next start chooses another name
        replace_file(path, f"{new}\n".encode())
    return new
