"""An entry that keeps this node's tree must give the same results as a search from scratch."""

from copy import copy
from random import Random

import pytest

from cluster.membership.topology import Topology
from cluster.protocol.messages import Links, Profile
from tests.seeds import seeds

NODES = [bytes([number]) * 16 for number in range(8)]


def reach_of(topology):
    """Return all that may change only with `reach_version`. The order counts, because parents come first."""
    entries = [topology.entries[node] for node in topology.connected]
    return (
        [(node, parent, topology.profile(node)) for node, parent in topology.reached.items()],
        [(entry.profile, entry.leaves, entry.forgotten, entry.relays) for entry in entries],
    )


def paths_of(topology):
    return topology.checksum, [(topology.parent(node), topology.children(node)) for node in NODES]


def next_entry(rng, topology, number):
    """Return an entry that mostly differs from its author's last one by a link or two."""
    author = rng.choice(NODES)
    named = set(topology.neighbours(author)) ^ set(rng.sample(NODES, rng.randint(0, 2)))
    entry = {"profile": Profile(author), "number": number, "peers": b"".join(sorted(named - {author}))}
    other = rng.choice(NODES)
    rarities = [
        {"profile": Profile(author, "renamed")},
        {"leaves": [Profile(other, "old")]},
        {"stopped": other},
        {"forgotten": other},
        {"relays": False},
    ]
    return Links(**entry | (rng.choice(rarities) if rng.random() < 0.05 else {}))


@pytest.mark.heavy
@pytest.mark.parametrize("seed", seeds(12, quick=3))
def test_kept_trees_equal_those_of_a_new_search(seed):
    rng = Random(seed)
    me = rng.choice(NODES)
    others = [node for node in NODES if node != me]
    peers = dict.fromkeys(rng.sample(others, 4))
    topology = Topology(me, peers.keys())
    kept = 0
    for number in range(1, 250):
        reach, reach_version = reach_of(topology), topology.reach_version
        draw = rng.random()
        if draw < 0.03:
            peers.clear()
            peers.update(dict.fromkeys(rng.sample(others, rng.randint(1, 6))))
            topology.changed()
        elif draw < 0.04:
            topology.stopped([rng.choice(others)])
        elif draw < 0.06:
            topology.expire(0.0, grace_s=0.0)
        else:
            version = topology.version
            assert topology.put(next_entry(rng, topology, number), 0.0)
            assert topology.version > version
            kept += topology.reach_version == reach_version
        searched = copy(topology)
        searched.changed()
        assert reach_of(topology) == reach_of(searched)
        assert paths_of(topology) == paths_of(searched)
        assert topology.reach_version > reach_version or reach_of(topology) == reach
    assert kept > 30


def test_a_link_between_two_peers_changes_their_paths_but_not_the_reach():
    me, a, b = NODES[:3]
    topology = Topology(me, [a, b])
    topology.put(Links(Profile(a), 1, me), 0.0)
    topology.put(Links(Profile(b), 1, me), 0.0)
    assert topology.children(a) == [b]
    reach_version = topology.reach_version
    topology.put(Links(Profile(a), 2, me + b), 0.0)
    topology.put(Links(Profile(b), 2, me + a), 0.0)
    assert topology.children(a) == []
    assert topology.reach_version == reach_version


def test_only_the_first_mention_of_a_goodbye_changes_the_reach():
    me, a, b, gone, unknown = NODES[:5]
    topology = Topology(me, [a, b])
    for peer in (a, b):
        topology.put(Links(Profile(peer), 1, me + gone), 0.0)
    topology.stopped([gone])
    assert list(topology.reached) == [a, b]
    reach_version = topology.reach_version
    topology.put(Links(Profile(a), 2, me, stopped=gone), 0.0)
    assert topology.reach_version == reach_version
    topology.put(Links(Profile(b), 2, me, stopped=gone + unknown), 0.0)
    assert topology.reach_version > reach_version


@pytest.mark.parametrize(
    ("before", "after", "parent"),
    [("", "a", "a"), ("a", "", None), ("b", "ab", "a"), ("a", "ab", "a"), ("ab", "b", "b"), ("ab", "a", "a")],
)
def test_the_path_to_a_far_node_follows_the_entries_of_the_peers(before, after, parent):
    """`before` and `after` are the peers that have a link with the far node."""
    me, a, b, far = NODES[:4]
    peers = {"a": a, "b": b}
    topology = Topology(me, [a, b])
    for number, linked in enumerate((before, after), 1):
        for name, peer in peers.items():
            topology.put(Links(Profile(peer), number, me + far * (name in linked)), 0.0)
        found = topology.reached.get(far)
    assert found == peers.get(parent)
