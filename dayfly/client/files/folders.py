"""The requests for the index of a folder."""

from collections.abc import Mapping
from typing import Literal
from urllib.parse import quote, urlencode

import msgspec

from dayfly.client.base_client import preferring
from dayfly.client.client import Client
from dayfly.client.request import RESPONSE_TIMEOUT_S
from dayfly.client.transfer import BLOCK_BYTES, STALL_S, FileTransfer
from node.http_client.errors import NodeRefused, NodeUnreachable
from node.http_client.media_types import JSON
from node.schema.folders import IndexReceipt, RetractedIndexes
from validator.folder_index import INDEX_BYTES_MAX, FolderIndex, FolderView, parse_view


def put_index(
    client: Client,
    prefix: str,
    index: FolderIndex,
    *,
    ttl: str | None = None,
    wait: Literal["all"] | int = 1,
    wait_s: float | None = None,
) -> IndexReceipt | None:
    """Store the index durably. Return None if the node keeps none, as with `--validator ed25519`.

    `ttl` is that of the files. Unless `wait` is 1, the receipt says how many nodes have the index.
    """
    query = {"ttl": ttl} if ttl else {}
    if wait != 1:
        limit_s = STALL_S if wait_s is None else min(wait_s, STALL_S)
        query |= {"wait": str(wait), "timeout": f"{max(round(limit_s * 1000), 1)}ms"}
    transfer = FileTransfer(client.addresses, RESPONSE_TIMEOUT_S, None, client.transport, is_under_way=True)
    body = msgspec.json.encode(index)
    headers = {"content-type": JSON, "content-length": str(len(body))}

    def attempt() -> IndexReceipt:
        with transfer.ask("PUT", f"{_path(prefix)}?{urlencode(query)}", [body], headers) as response:
            return response.decode(IndexReceipt)

    try:
        return transfer.retry(attempt)
    except NodeRefused as refused:
        if refused.code != "not-found" or refused.subcode == "no-route":
            raise
        return None


def read_folder(client: Client, prefix: str) -> FolderView:
    """Return the view of a folder. Raises BadIndex."""
    transfer = FileTransfer(client.addresses, RESPONSE_TIMEOUT_S, None, client.transport)

    def attempt() -> FolderView:
        with transfer.ask("GET", _path(prefix)) as response:
            data = bytearray()
            while len(data) <= INDEX_BYTES_MAX and (piece := response.read_some(BLOCK_BYTES)):
                data += piece
            if len(data) < min(int(response.headers.get("content-length", 0)), INDEX_BYTES_MAX):
                raise NodeUnreachable(f"the response of {response.address.node} broke off")
            return parse_view(bytes(data), prefix)

    return transfer.retry(attempt, is_read=True)


def retract_indexes(client: Client, prefix: str, query: Mapping[str, object]) -> RetractedIndexes:
    """Remove all that the indexes say about the folder. `query` may have `wait` and `timeout`."""
    given = urlencode({name: text for name, text in query.items() if text is not None})
    # A node removes only the indexes that it holds, so the node that is best for reads goes first.
    best = preferring(client, client.transport.health.order(client.addresses)[0], stays=False)
    with best.ask("DELETE", f"{_path(prefix)}?{given}") as response:
        return response.decode(RetractedIndexes)


def _path(prefix: str) -> str:
    return f"/v1/folders/{quote(prefix, safe='')}"
