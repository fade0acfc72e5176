"""The request that stores many files at once, or only their records if the node holds the bytes."""

from collections.abc import Mapping, Sequence
from typing import Literal
from urllib.parse import urlencode

import msgspec

from dayfly.client.arguments import plain_text
from dayfly.client.transfer import FileTransfer
from node.http_client.errors import NodeUnreachable
from node.http_client.media_types import OCTETS
from node.schema.files import BatchFile, BatchView
from validator.manifest import Manifest

# The most that a node accepts as `timeout`.
_NODE_WAIT_S_MAX = 60.0


def wait_query(
    transfer: FileTransfer, wait: Literal["all"] | int | None, wait_s: float | None
) -> dict[str, str]:
    """Return the query for a wait. With a `wait_s` of 0, the node only asks the others to fetch."""
    if wait is None:
        return {}
    most_s = min(_NODE_WAIT_S_MAX, transfer.timeout_s * 0.8)
    wait_s = most_s if wait_s is None else min(wait_s, most_s)
    return {"wait": str(plain_text(wait)), "timeout": f"{round(wait_s * 1000)}ms"}


def held_line(id: str, manifest: Manifest, attributes: Mapping[str, str], renew: bool = False) -> BatchFile:
    """Describe a file whose bytes do not follow."""
    return BatchFile(
        id=id,
        size=manifest.size,
        sha256=manifest.sha256,
        name=manifest.name,
        type=manifest.type,
        mode=manifest.mode,
        mtime_ms=manifest.mtime_ms,
        attributes={name: text for name, text in attributes.items() if name != "type"} or None,
        renew=renew,
        held=True,
    )


def post_batch(
    transfer: FileTransfer, files: Sequence[tuple[BatchFile, bytes]], query: Mapping[str, str]
) -> BatchView:
    """Post the lines with their bytes."""
    encode = msgspec.json.Encoder().encode
    body = b"".join(part for line, data in files for part in (encode(line), b"\n", data))
    headers = {"content-type": OCTETS, "content-length": str(len(body))}
    path, size = f"/v1/file-batches?{urlencode(query)}", sum(line.size for line, _ in files)
    with transfer.ask("POST", path, [body], headers, checked_bytes=size) as response:
        view = response.decode(BatchView)
    if len(view.files) != len(files):
        raise NodeUnreachable(f"the response of {transfer.address.node} does not describe every file")
    return view
