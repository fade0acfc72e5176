"""When a laptop asks a peer whether its latest posts have arrived."""

import pytest

from cluster.engine.delivery_probes import DeliveryProbes
from cluster.engine.unsent import Unsent
from cluster.protocol.engine_io import Now
from tests.cluster.links.fakes import lan_peers

PEER = bytes(16)
START_MS = 1_800_000_000_000


@pytest.mark.parametrize(
    ("posts_ms", "agreed_ms", "probes_ms"),
    [
        ([0], None, [125, 1125]),
        ([0], 500, [125]),
        ([0, 500], None, [125, 1125, 2125]),
        ([0, 3000], None, [125, 1125, 3125, 4125]),
    ],
    ids=["no agreement", "agreement", "a post within the gap", "a later post"],
)
def test_a_post_gets_up_to_two_probes_a_second_apart(posts_ms, agreed_ms, probes_ms):
    peers = lan_peers(PEER)
    unsent = Unsent(peers, 3_600_000, lambda: False)
    probes = DeliveryProbes(peers, unsent)
    sent_ms = []
    for at_ms in range(0, 6000, 125):  # Eighths of a second are exact as floats.
        now = Now(at_ms / 1000, START_MS + at_ms)
        if at_ms in posts_ms:
            unsent.first_ms, unsent.last_ms = unsent.first_ms or now.wall_ms, now.wall_ms
            probes.posted(now)
        if at_ms == agreed_ms:
            unsent.first_ms = unsent.last_ms = 0
        if probes.take_due(now) == PEER:
            sent_ms.append(at_ms)
    assert sent_ms == probes_ms
    assert probes.deadline_s is None
