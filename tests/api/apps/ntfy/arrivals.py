"""Let records arrive at a node as if a peer had sent them."""

from hashlib import md5

from api.apps.ntfy.message_id import make_id
from cluster.protocol.messages import WireRecord
from node.apps.alerts.plans.plan import message_of
from node.node import Node


def fire(node, name):
    """Send the message as a node that is cut off would, but early."""
    assert node.admission.store_own(*message_of(node.plans.get(name)), node.wall_ms()).verdict is None


def arrive(node: Node, *ages_s: float) -> list[str]:
    """Let records of these ages arrive at a node, in this order. Return the ids of their messages."""
    now_ms, ids = node.wall_ms(), list[str]()
    for age_s in ages_s:
        stamp = round(now_ms - age_s * 1000)
        ids.append(make_id(stamp, len(node)))
        record = WireRecord(f"t/{ids[-1]}", "x", md5(b"x").hexdigest(), stamp)
        assert len(node.admit([record], "peer").stored) == 1
    return ids
