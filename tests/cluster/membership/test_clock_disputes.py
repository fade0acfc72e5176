"""Which of two nodes with different clocks takes its own to be wrong."""

from itertools import product
from types import SimpleNamespace

import pytest

from cluster.membership.clock_disputes import (
    DISPUTE_S,
    FAR_MS,
    FIRST_SETTING_S,
    PLAUSIBLE_FROM_MS,
    SAME_AGE_S,
    SAME_START_S,
    ClockDisputes,
    ClockRefusal,
)
from cluster.protocol.engine_io import Now
from cluster.protocol.messages import (
    CLOCK_ACCEPTED,
    CLOCK_FAR,
    CLOCK_JUMPED,
    CLOCK_STARTED,
    ClockClaim,
    Hello,
)
from validator import FUTURE_MS_MAX

T0 = 1_800_000_000_000
HOUR_MS = 3_600_000
JUMP_MS = FUTURE_MS_MAX + 1  # the least that counts as a jump
UNSET_MS = PLAUSIBLE_FROM_MS - 1
NAS, OTHER = "10.0.0.2:7946", "10.0.0.3:7946"
STANDINGS = (CLOCK_FAR, CLOCK_JUMPED, CLOCK_STARTED, CLOCK_ACCEPTED)


class LocalNode:
    """A node that has run for `running_s`, and whose clock shows `wall_ms`. It makes no claim."""

    def __init__(self, wall_ms=T0, running_s=100):
        self.peers, self.members = {}, {NAS: "nas"}
        self.now = Now(10_000, wall_ms)
        self.disputes = ClockDisputes(self.peers, lambda: self.members, self.now.s - running_s)

    def wait(self, seconds):
        self.now = Now(self.now.s + seconds, self.now.wall_ms + round(seconds * 1000))

    def link(self):
        self.peers[b"other"] = SimpleNamespace(address=OTHER, pinged_s=self.now.s)
        self.disputes.linked(OTHER)

    def jump(self, by_ms):
        self.now = Now(self.now.s, self.now.wall_ms + by_ms)
        return self.disputes.jumped(by_ms, self.now)

    def refused(self, address=NAS, *, sought=True, wall_ms=None, claim=None, links=None, running_s=0):
        """Note a refusal. With `links`, the peer has sent its `Hello`."""
        hello = None
        if links is not None:
            wall_ms = wall_ms or T0 + HOUR_MS
            started_ms = wall_ms - round(running_s * 1000)
            hello = Hello(1, 1, [], b"n" * 16, started_ms, "c", "nas", 7946, "", "r", 0, wall_ms, links=links)
        self.disputes.refused(address, ClockRefusal("why", hello, wall_ms, claim), self.now, sought=sought)

    @property
    def loses(self):
        return bool(self.disputes.verdict(self.now))


def member(standing, wall_ms=T0, running_s=100):
    """Return a member with this standing."""
    node = LocalNode(wall_ms, running_s)
    node.disputes.saved_ms = wall_ms - (FAR_MS + 1 if standing == CLOCK_FAR else 0)
    if standing in (CLOCK_ACCEPTED, CLOCK_JUMPED):
        node.disputes.linked(OTHER)
    if standing == CLOCK_JUMPED:
        node.disputes.jumped(JUMP_MS, node.now)
    assert node.disputes.claim(node.now) == ClockClaim(standing, running_s)
    return node


def losers(one, other):
    """Let two members refuse each other. Return whether each loses."""
    for node, peer in ((one, other), (other, one)):
        node.refused(wall_ms=peer.now.wall_ms, claim=peer.disputes.claim(peer.now))
    return one.loses, other.loses


# --- members, which exchange claims ---------------------------------------------------------------------


@pytest.mark.parametrize(
    ("was_accepted", "jumps_ms", "saved_ago_ms", "standing"),
    [
        (False, [], FAR_MS, CLOCK_STARTED),
        (False, [], FAR_MS + 1, CLOCK_FAR),
        (False, [JUMP_MS], 0, CLOCK_STARTED),
        (True, [], FAR_MS + 1, CLOCK_ACCEPTED),
        (True, [JUMP_MS - 1], 0, CLOCK_ACCEPTED),
        (True, [JUMP_MS], 0, CLOCK_JUMPED),
        (True, [-JUMP_MS], 0, CLOCK_JUMPED),
        (True, [JUMP_MS - 1, 1], 0, CLOCK_JUMPED),
        (True, [HOUR_MS, -HOUR_MS], 0, CLOCK_ACCEPTED),
        (True, [FAR_MS + 1], 0, CLOCK_FAR),
    ],
)
def test_the_standing_follows_from_agreement_jumps_and_the_saved_time(
    was_accepted, jumps_ms, saved_ago_ms, standing
):
    node = LocalNode()
    node.disputes.saved_ms = T0 - saved_ago_ms
    if was_accepted:
        node.disputes.linked(OTHER)
    for by_ms in jumps_ms:
        node.jump(by_ms)
    assert node.disputes.claim(node.now) == ClockClaim(standing, 100)


@pytest.mark.parametrize(("saved_ms", "members"), [(None, {NAS: "nas"}), (T0, {})])
def test_a_claim_needs_a_saved_time_and_another_member(saved_ms, members):
    node = LocalNode()
    node.disputes.saved_ms, node.members = saved_ms, members
    assert node.disputes.claim(node.now) is None


@pytest.mark.parametrize(("lower", "higher"), [(a, b) for a, b in product(STANDINGS, repeat=2) if a < b])
@pytest.mark.parametrize("ahead_ms", [-HOUR_MS, HOUR_MS])
def test_the_lower_standing_loses(lower, higher, ahead_ms):
    assert losers(member(lower, T0 + ahead_ms), member(higher)) == (True, False)


@pytest.mark.parametrize(
    ("standing", "longer_s", "behind_loses", "ahead_loses"),
    [
        (CLOCK_ACCEPTED, 0, False, False),
        (CLOCK_FAR, 0, False, True),
        (CLOCK_JUMPED, 0, True, False),
        (CLOCK_JUMPED, SAME_START_S + 1, True, False),
        (CLOCK_STARTED, 0, True, False),
        (CLOCK_STARTED, SAME_START_S, True, False),
        (CLOCK_STARTED, SAME_START_S + 1, False, True),
    ],
)
def test_between_equal_standings_the_times_decide(standing, longer_s, behind_loses, ahead_loses):
    """The node whose clock is behind has run for `longer_s` longer than the other."""
    behind, ahead = member(standing, T0, 100 + longer_s), member(standing, T0 + HOUR_MS, 100)
    assert losers(behind, ahead) == (behind_loses, ahead_loses)


@pytest.mark.parametrize(
    ("wall_ms", "expected"), [(UNSET_MS, (True, False)), (PLAUSIBLE_FROM_MS, (False, True))]
)
def test_an_implausible_clock_loses_despite_its_standing(wall_ms, expected):
    assert losers(member(CLOCK_ACCEPTED, wall_ms), member(CLOCK_FAR)) == expected


# --- without claims -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("refusals", "loses"),
    [
        pytest.param([{}], True, id="it joins the other"),
        pytest.param([{"sought": False}], False, id="a stranger calls"),
        pytest.param([{"links": 1, "sought": False}], True, id="the caller has a link"),
        pytest.param([{"links": 0, "running_s": 999, "sought": False}], False, id="an older node joins it"),
        pytest.param([{"links": 0, "running_s": 999}], True, id="it is the younger"),
        pytest.param([{"links": 0, "running_s": 100 - SAME_AGE_S / 2}], True, id="both are new"),
        pytest.param([{"links": 0, "running_s": 100 - SAME_AGE_S}], False, id="it is the older"),
        pytest.param([{"links": 0}, {}], False, id="its own dial does not erase the hello"),
        pytest.param([{"links": 0}, {"address": OTHER}], True, id="one lost dispute is enough"),
        pytest.param([{"wall_ms": UNSET_MS}], False, id="the other time is implausible"),
        pytest.param([{"wall_ms": PLAUSIBLE_FROM_MS}], True, id="the other time is just plausible"),
        pytest.param([{"wall_ms": UNSET_MS}, {}], True, id="the other time is no longer known"),
        pytest.param([{"links": 1, "wall_ms": UNSET_MS}], False, id="the hello is implausible"),
        pytest.param([{"links": 1, "wall_ms": PLAUSIBLE_FROM_MS}], True, id="the hello is just plausible"),
        pytest.param([{"claim": ClockClaim(CLOCK_FAR, 0)}], True, id="only the other has a claim"),
    ],
)
def test_a_node_that_no_peer_has_judged_loses_as_the_newcomer(refusals, loses):
    node = LocalNode()
    for refusal in refusals:
        node.refused(**refusal)
    assert node.loses is loses


@pytest.mark.parametrize(
    ("jump_ms", "links", "loses"),
    [(0, None, False), (0, 1, True), (JUMP_MS - 1, 0, False), (JUMP_MS, 0, True), (-JUMP_MS, 0, True)],
)
def test_an_accepted_clock_loses_after_a_jump_or_to_a_linked_node_without_a_claim(jump_ms, links, loses):
    node = member(CLOCK_ACCEPTED)
    node.jump(jump_ms)
    node.refused(links=links)
    assert node.loses is loses


def test_a_jump_makes_a_node_the_younger():
    node = LocalNode()
    node.jump(JUMP_MS)
    node.refused(links=0, running_s=10)
    assert node.loses


@pytest.mark.parametrize(("wall_ms", "loses"), [(UNSET_MS, True), (PLAUSIBLE_FROM_MS, False)])
def test_a_stranger_is_believed_only_while_the_own_clock_is_implausible(wall_ms, loses):
    node = LocalNode(wall_ms)
    node.refused(sought=False)
    assert (node.disputes.pending, node.loses) == (loses, loses)
    assert node.disputes.disputing_members(node.now) == []
    node.wait(1)
    assert not node.loses


# --- the course of a dispute ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("event", "loses", "is_disputing"),
    [
        pytest.param(lambda node: node.wait(DISPUTE_S - 1), True, True, id="it is recent"),
        pytest.param(lambda node: node.wait(DISPUTE_S), False, False, id="it is not renewed"),
        pytest.param(lambda node: node.disputes.failed(NAS), False, False, id="the peer is gone"),
        pytest.param(lambda node: node.disputes.failed(OTHER), True, True, id="another is gone"),
        pytest.param(lambda node: node.disputes.linked(NAS), False, False, id="the peer accepts"),
        pytest.param(lambda node: node.link(), False, True, id="another accepts"),
    ],
)
def test_what_ends_a_dispute(event, loses, is_disputing):
    node = LocalNode()
    assert not node.disputes.pending
    node.wait(DISPUTE_S)
    node.refused(links=1)
    assert node.disputes.pending
    assert node.disputes.verdict(node.now) == f"no peer accepts this node's clock ({NAS}: why)"
    event(node)
    assert (node.loses, node.disputes.pending) == (loses, loses)
    assert bool(node.disputes.disputing_members(node.now)) is is_disputing


@pytest.mark.parametrize(("pinged_after_s", "standing"), [(0, CLOCK_JUMPED), (1, CLOCK_ACCEPTED)])
def test_a_link_vouches_for_a_clock_only_after_a_ping_since_the_jump(pinged_after_s, standing):
    node = member(CLOCK_STARTED)
    node.link()
    node.refused(links=1)
    assert not node.loses
    node.jump(HOUR_MS)
    assert node.disputes.pending
    node.peers[b"other"].pinged_s = node.now.s + pinged_after_s
    assert node.disputes.claim(node.now).standing == standing
    verdict = node.disputes.verdict(node.now)
    assert ("jumped by +3600 s" in verdict) if standing == CLOCK_JUMPED else not verdict


def test_a_jump_drops_what_strangers_said_and_has_the_others_dialled():
    node = LocalNode(UNSET_MS)
    node.refused(NAS)
    node.refused(OTHER, sought=False)
    assert node.jump(-HOUR_MS) == [NAS]
    assert node.loses
    node.disputes.failed(NAS)
    assert not node.loses


@pytest.mark.parametrize(
    ("refusal", "expected"),
    [
        ({"wall_ms": T0 - HOUR_MS}, [("nas", -HOUR_MS)]),
        ({}, [("nas", None)]),
        ({"address": OTHER, "wall_ms": T0 + HOUR_MS}, []),
        ({"address": OTHER, "claim": ClockClaim(CLOCK_STARTED, 0)}, [(OTHER, None)]),
    ],
)
def test_a_disputing_member_is_known_by_its_address_or_its_claim(refusal, expected):
    node = LocalNode()
    node.refused(**refusal)
    node.wait(10)
    assert node.disputes.disputing_members(node.now) == expected
    node.wait(DISPUTE_S)
    assert node.disputes.disputing_members(node.now) == []


@pytest.mark.parametrize(
    ("running_s", "jump_ms", "refused_by", "expects"),
    [
        (FIRST_SETTING_S - 1, 0, [], True),
        (FIRST_SETTING_S, 0, [], False),
        (FIRST_SETTING_S, 0, [NAS], True),
        (FIRST_SETTING_S, 0, [NAS, OTHER], True),
        (FIRST_SETTING_S, 0, [OTHER], False),
        (FIRST_SETTING_S, 0, ["10.0.0.3"], False),
        (FIRST_SETTING_S, JUMP_MS - 1, [OTHER], False),
        (FIRST_SETTING_S, -JUMP_MS, [OTHER], True),
    ],
)
def test_a_correction_is_expected_after_the_start_or_a_refusal(running_s, jump_ms, refused_by, expects):
    """The refusal of `OTHER` does not count, because it has accepted this clock, unless that has jumped."""
    node = LocalNode(running_s=running_s)
    node.disputes.linked(OTHER)
    node.jump(jump_ms)
    for address in refused_by:
        node.refused(address)
    assert node.disputes.expects_correction(node.now) is expects
