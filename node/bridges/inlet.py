"""Post what another system has sent. If no node can take it now, wait, so that nothing is lost."""

import time
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from node.client import Client, NodeRefused, NodeUnreachable
from node.client.progress import RECONNECT_S
from node.client.request import NDJSON

NewRecord = dict[str, Any]
"""A record as JSON, ready to be posted. It has an id, so it can be posted twice without harm."""

Report = Callable[[str], None]
"""Shows a sentence to the user."""


class LineReceipt(msgspec.Struct, frozen=True):
    """What a node answers for one record of a batch. `code` is empty if the node holds the record."""

    status: int
    id: str = ""
    code: str = ""
    detail: str = ""


def post_patiently(
    client: Client, batch: Callable[[], Sequence[NewRecord]], report: Report
) -> list[LineReceipt]:
    """Post records until a node has stored each of them or refused it for good. Return the receipts.

    Args:
        batch: returns the records. It is called for each attempt, because their lives may be shorter by then.

    Raises:
        NodeRefused: the request itself is wrong, for example its credentials.
    """
    (pause_s, longest_s), reported = RECONNECT_S, False
    while records := batch():
        try:
            receipts = _post(client, records)
        except (NodeRefused, NodeUnreachable) as trouble:
            status, asked_s = (
                (trouble.status, trouble.pause_s) if isinstance(trouble, NodeRefused) else (503, 0)
            )
            if status < 500 and status not in (408, 429):
                raise
            if not reported and status != 429:  # a rate limit only slows us down
                report(f"waiting: {trouble}")
                reported = True
            time.sleep(asked_s or pause_s)
            pause_s = min(2 * pause_s, longest_s)
        else:
            if reported:
                report("a node takes records again")
            return receipts
    return []


def _post(client: Client, records: Sequence[NewRecord]) -> list[LineReceipt]:
    body = msgspec.json.Encoder().encode_lines(records)
    with client.ask("POST", "/v1/records", body, content_type=NDJSON, repeatable=True) as response:
        receipts = [receipt for _, receipt in response.items(LineReceipt)]
    if len(receipts) != len(records):
        raise NodeUnreachable("the answer of the node broke off")
    for receipt in receipts:
        if receipt.status >= 500:
            raise NodeRefused(receipt.status, receipt.code, receipt.detail)
    return receipts
