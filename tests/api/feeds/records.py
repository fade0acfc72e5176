"""Records as a peer sends them, for tests of feeds."""

from hashlib import md5

from cluster.protocol.messages import WireRecord


def wire(id: str, time_stamp: int) -> WireRecord:
    return WireRecord(id, "x", md5(b"x").hexdigest(), time_stamp)
