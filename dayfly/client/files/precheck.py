"""Ask the nodes whether a large file has a chance, before the minutes that it takes to hash it.

Only a certain refusal is raised. A node that is silent or not ready proves nothing, because a script may
start a node and send at once. Free room is not checked, because this file's unfinished upload may take it up.
"""

from dayfly.client.files.upload import begin_upload, tus_upload
from dayfly.client.transfer import FileTransfer
from node.http_client.errors import NodeRefused, NodeUnreachable
from node.http_client.media_types import NDJSON
from node.schema.files import FileView

# A file up to this size is hashed within about two seconds, so it is not worth the requests.
UNCHECKED_BYTES_MAX = 256 * 1024 * 1024


def precheck(transfer: FileTransfer, size: int) -> None:
    """Raise NodeRefused if every node refuses the credentials, or can never hold a file of this size."""
    if size <= UNCHECKED_BYTES_MAX:
        return
    refusals: list[NodeRefused] = []
    for _ in transfer.each_node():
        if (refusal := _refusal(transfer, size)) is None:
            return
        refusals.append(refusal)
    raise refusals[0]


def _refusal(transfer: FileTransfer, size: int) -> NodeRefused | None:
    """Return the current node's refusal, or None if it may take the file."""
    try:
        # A node that starts has its port before it has saved its token and counted its files.
        with transfer.ask("GET", "/readyz") as response:
            response.read()
        with transfer.ask("OPTIONS", "/v1/uploads") as response:
            size_max = response.headers.get("tus-max-size", "")
        if size_max.isdecimal() and size > int(size_max) and not _may_hold(transfer, size):
            tus = tus_upload(transfer, size)
            begin_upload(tus, "/v1/uploads", "", "", {})  # The node words the refusal, and notes it.
            tus.terminate()  # The limit has just risen.
    except NodeRefused as refused:
        # An error without a code comes from a proxy, which may guard these routes differently.
        return refused if refused.code == "no-room" or (refused.status == 401 and refused.code) else None
    except NodeUnreachable:
        pass
    return None


def _may_hold(transfer: FileTransfer, size: int) -> bool:
    """Return whether the node may have the bytes, under any name, from before its limit was lowered."""
    try:
        with transfer.ask("GET", "/v1/files?partial=1", None, {"accept": NDJSON}) as response:
            return any(file.size == size for _, file in response.items(FileView))
    except NodeRefused as refused:
        if refused.code != "forbidden":
            raise
        return False  # A client that may not read always uploads the bytes.
