"""Store the messages of a broker as records."""

from collections.abc import Callable
from contextlib import suppress

from dayfly.bridges.rules import BridgeRules, Incoming
from dayfly.bridges.source import NewRecord, Report, post_with_retries
from dayfly.client import Client, NodeRefused, NodeUnreachable


def store(
    client: Client, rules: BridgeRules, batch: list[Incoming], wall_ms: Callable[[], int], report: Report
) -> dict[int, str]:
    """Wait until a node has stored or refused each record. Return the reasons of the refusals, by index."""
    receipts = post_with_retries(client, lambda: rules.living(batch, wall_ms()), report)
    refused: dict[int, str] = {}
    for place, (record, *_) in enumerate(batch):
        receipt = receipts.get(place)
        if not receipt or receipt.status != 201:
            rules.forget(record["id"])
        # A record that comes twice has a shorter TTL the second time, so the node sees a conflict.
        if receipt and (not receipt.code or (receipt.code == "id-conflict" and _holds(client, record))):
            continue
        refused[place] = receipt.detail if receipt else "it has expired meanwhile"
    return refused


def _holds(client: Client, record: NewRecord) -> bool:
    with suppress(NodeRefused, NodeUnreachable):
        held = client.get(record["id"])
        return held is not None and held.raw == record["raw"]
    return False
