"""Planted bugs in links: which nodes connect, when a link is closed, and when a node has work to do."""

import pytest

from cluster.engine.engine import Engine
from cluster.membership.member_list import MemberList
from cluster.membership.peers import Membership
from cluster.protocol import engine_io as io
from cluster.protocol.engine_io import Effect, Input, Now
from cluster.protocol.messages import FACTS, Hello, IHave, MemberStates, Ping
from tests.cluster.engine import test_mesh as mesh
from tests.cluster.membership import test_membership as membership
from tests.planted.bug import PARTIAL, SEEDS, Bug, case


def each_keeps_its_own(patch: pytest.MonkeyPatch) -> None:
    """Let each node keep the connection that it has made itself."""

    def refusal(self: Membership, hello: Hello, *, dialled: bool, now: Now) -> tuple[str, str] | None:
        if hello.node_id == self.node_id:
            return "self", "this is the address of the node itself, so no link is needed"
        present = self.peers.get(hello.node_id)
        return None if present is None or dialled else ("duplicate", "already linked by a link of my own")

    patch.setattr(Membership, "refusal", refusal)


def own_stall_not_forgiven(patch: pytest.MonkeyPatch) -> None:
    """Treat a pause of this node as if its peers had been silent."""

    def forgive(self: Membership, stall_s: float, now: Now) -> None:
        pass

    patch.setattr(Membership, "forgive", forgive)


def silence_is_patience(patch: pytest.MonkeyPatch) -> None:
    """Treat all peers as alive at every event."""
    handle = Engine.handle

    def hear_all(self: Engine, event: Input, now: Now) -> list[Effect]:
        for peer in self.membership.peers.values():
            peer.heard_s = now.s
        return handle(self, event, now)

    patch.setattr(Engine, "handle", hear_all)


def garbage_is_forgiven(patch: pytest.MonkeyPatch) -> None:
    """Drop invalid records, but keep the link with the peer that sent them."""

    def rejected(self: Membership, peer: bytes, count: int, now: Now) -> str | None:
        return None

    patch.setattr(Membership, "rejected", rejected)


def the_timer_rings_for_ever(patch: pytest.MonkeyPatch) -> None:
    """Always return a deadline in the past."""

    def deadline_s(self: Engine) -> float:
        return 0.0

    patch.setattr(Engine, "deadline_s", property(deadline_s))


def words_after_goodbye(patch: pytest.MonkeyPatch) -> None:
    """Send one more ping to a peer after its link was closed."""
    handle = Engine.handle

    def ping_the_closed(self: Engine, event: Input, now: Now) -> list[Effect]:
        effects = handle(self, event, now)
        closed = [e.peer for e in effects if isinstance(e, io.CloseLink)]
        return effects + [io.Send(peer, Ping(0, 0, 0, 0, 0, 0, bytes(16))) for peer in closed]

    patch.setattr(Engine, "handle", ping_the_closed)


def the_dead_stay_members(patch: pytest.MonkeyPatch) -> None:
    """Never remove a member from the member list."""

    def expire(self: MemberList, now_s: float) -> None:
        pass

    patch.setattr(MemberList, "expire", expire)


def facts_are_for_the_next_only(patch: pytest.MonkeyPatch) -> None:
    """Accept news about members, but do not push, announce or flood it to other peers."""
    handle = Engine.handle

    def passes_news_on(engine: Engine, event: Input, effect: Effect) -> bool:
        if isinstance(effect, io.PushRecords):
            return isinstance(event, io.RecordsReceived) and engine.members.has(effect.digests[0])
        if isinstance(effect, io.Send) and isinstance(effect.message, MemberStates):
            return True
        return (
            isinstance(effect, io.Send)
            and isinstance(effect.message, IHave)
            and effect.message.origin == FACTS
        )

    def keep_facts(self: Engine, event: Input, now: Now) -> list[Effect]:
        return [effect for effect in handle(self, event, now) if not passes_news_on(self, event, effect)]

    patch.setattr(Engine, "handle", keep_facts)


def ready_at_once(patch: pytest.MonkeyPatch) -> None:
    """Say that a node is ready as soon as it has started."""
    patch.setattr(Engine, "ready", True)


BUGS = (
    Bug(
        "no common choice of a connection",
        "if two nodes connect to each other at the same time, each keeps only its own connection",
        each_keeps_its_own,
        case(membership.test_of_two_connections_the_one_dialled_by_the_lower_id_stays, True, 1),
    ),
    Bug(
        "a paused node blames its peers",
        "after a pause a node believes that all its peers are dead",
        own_stall_not_forgiven,
        case(mesh.test_a_node_that_was_paused_keeps_its_peers),
    ),
    Bug(
        "silent peers are kept",
        "a node never closes the link with a peer that sends nothing",
        silence_is_patience,
        case(mesh.test_a_silent_peer_is_suspected_and_dropped_and_found_again),
    ),
    Bug(
        "invalid records are tolerated",
        "a node keeps the link with a peer that sends invalid records",
        garbage_is_forgiven,
        SEEDS,
        "sent garbage",
    ),
    Bug(
        "a timer in a busy loop",
        "a deadline stays in the past, so the timer fires again and again",
        the_timer_rings_for_ever,
        SEEDS,
        "busy loop",
    ),
    Bug(
        "messages after the goodbye",
        "the engine sends to a peer after it has closed the link",
        words_after_goodbye,
        SEEDS,
        "no link",
    ),
    Bug(
        "dead nodes stay on the member list",
        "the member list of a large cluster never loses an entry",
        the_dead_stay_members,
        PARTIAL,
        "which has ended",
    ),
    Bug(
        "member lists are not passed on",
        "news about a member reaches only the direct peers of that member",
        facts_are_for_the_next_only,
        PARTIAL,
        "does not list the member",
    ),
    Bug(
        "ready too early",
        "a node says that it is ready before it has all records",
        ready_at_once,
        case(mesh.test_a_lone_node_is_ready_after_its_grace_time),
    ),
)
