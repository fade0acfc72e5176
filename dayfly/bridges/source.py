"""Post records that come from another system. Retry until a node accepts them, so that none is lost."""

from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from dayfly.client import Client, NodeRefused, NodeUnreachable
from dayfly.client.http.policy import Patience, RequestError
from dayfly.client.progress import RECONNECT_S
from dayfly.client.transport import keep_trying
from node.http_client.media_types import NDJSON
from node.schema.subcodes import NAME_IS_AHEAD

# The JSON of a post. It has an id, so posting it is idempotent.
NewRecord = dict[str, Any]

# Shows a sentence to the user.
Report = Callable[[str], None]


class LineReceipt(msgspec.Struct, frozen=True):
    """`code` is empty if the node holds the record."""

    status: int
    id: str = ""
    code: str = ""
    detail: str = ""
    warning: str = ""


def post_with_retries(
    client: Client, batch: Callable[[], Mapping[int, NewRecord]], report: Report
) -> dict[int, LineReceipt]:
    """Post records, and retry until each is stored or permanently refused. Return the answer for each.

    Args:
        batch: returns the records as {number: record}. It is called before each attempt, so that the
            remaining TTLs of the records are up to date.

    Raises:
        NodeRefused: the request itself is wrong, for example its credentials.
    """
    done: dict[int, LineReceipt] = {}
    refused_by: set[str] = set()
    reported = False

    def post_rest() -> None:
        while records := {number: record for number, record in batch().items() if number not in done}:
            _post(client, records, done, refused_by)
            if reported:
                report("a node takes records again")

    def on_wait(error: RequestError) -> None:
        nonlocal reported
        is_rate_limit = isinstance(error, NodeRefused) and error.status == 429  # That only slows us down.
        if not (reported or is_rate_limit):
            report(f"waiting: {error}")
            reported = True

    keep_trying(post_rest, Patience.ENDLESS, pauses_s=RECONNECT_S, on_wait=on_wait)
    for warning in dict.fromkeys(receipt.warning for receipt in done.values() if receipt.warning):
        report(warning)
    return done


def _post(
    client: Client, records: Mapping[int, NewRecord], done: dict[int, LineReceipt], refused_by: set[str]
) -> None:
    """Try once to post the records. Add each final answer (stored or permanently refused) to `done`.

    A name that lies ahead of a node's clock must not hold up the others, but another node may take it. So its
    refusal is final when the turn returns to a node in `refused_by`, which has refused such a name before.

    Raises NodeRefused or NodeUnreachable if the node has failed.
    """
    body = msgspec.json.Encoder().encode_lines(records.values())
    with client.ask("POST", "/v1/records", body, content_type=NDJSON, repeatable=True) as response:
        receipts = [receipt for _, receipt in response.items(LineReceipt)]
    if len(receipts) != len(records):
        client.transport.health.failed(response.address)
        raise NodeUnreachable("the answer of the node broke off")
    is_last_try = response.address.label in refused_by
    failures: list[LineReceipt] = []
    for number, receipt in zip(records, receipts, strict=True):
        if receipt.status < 500 or (is_last_try and NAME_IS_AHEAD in receipt.detail):
            done[number] = receipt
        else:
            failures.append(receipt)
    if failures:
        client.transport.health.failed(response.address)  # The transport does not read the receipts.
    for receipt in failures:
        if NAME_IS_AHEAD not in receipt.detail:
            raise NodeRefused(receipt.status, receipt.code, receipt.detail)
        refused_by.add(response.address.label)
