"""When a starting node is ready to serve clients. Once ready, it stays so.

A rolling update stops the next old node as soon as the new one is ready, and without disks, what was not
copied by then is lost. So a node first tries every address that it knows, and catches up with every peer that
it reaches (`CatchUp`).

A node with another TTL or key is refused by all old nodes, so it can copy nothing. With `waits_if_refused`,
it is then *held* without a time limit, which halts the update. A peer that is ready ends the hold: that one
has the cluster's data, and the refusal comes from the odd one out.
"""

from collections.abc import Collection, Sequence
from functools import partial
from math import inf

from cluster.membership.hyparview import HyParView
from cluster.membership.peers import Membership
from cluster.protocol.engine_io import Effect, LinkUp, Now, ReportReady
from cluster.protocol.messages import STARTING_FEATURE
from cluster.sync.reconciliation import Reconciliation

# Before a node serves alone: enough for a few beacons and one handshake.
ALONE_GRACE_S = 2.0


class Readiness:
    def __init__(
        self,
        membership: Membership,
        hyparview: HyParView,
        reconciliation: Reconciliation,
        join_timeout_s: float,
        tables_awaited: Sequence[Collection[bytes]],
        *,
        waits_to_be_found: bool,
        waits_if_refused: bool,
    ) -> None:
        self.ready = False
        self.is_held = False
        self.deadline_s: float | None = None  # when to call `tick` even if nothing has happened
        self.gaps: dict[str, str] = {}  # what was given up, and why; until all peers are in sync
        self._peers = membership.peers
        self._candidates = membership.candidates
        self._hyparview = hyparview
        self._reconciliation = reconciliation
        self._catch_up = reconciliation.catch_up
        self._join_timeout_s = join_timeout_s
        self._waits_to_be_found = waits_to_be_found
        self._waits_if_refused = waits_if_refused
        self._held_until_s = -inf
        self._tables_awaited = tables_awaited  # live views of `Exchange.awaited`
        self._start_s: float | None = None
        self._met_records = False
        self._candidates.joining = True

    @property
    def awaits_copy(self) -> bool:
        """Whether records or tables are known to be missing. A silent address may have none."""
        return not self.ready and (self.is_held or bool(self._catch_up) or any(self._tables_awaited))

    def link_up(self, event: LinkUp) -> None:
        # A peer without records may have just started too, so it does not end the grace.
        # When both sides dial, the second link of an awaited peer can have a Hello from before its records.
        if not self.ready and (event.hello.records or event.hello.node_id in self._catch_up):
            self._met_records = True
            self._catch_up.link_up(event)

    def tick(self, now: Now) -> list[Effect]:
        """Call this after every input."""
        if self.ready:
            if self.gaps and self._peers and all(peer.in_sync for peer in self._peers.values()):
                self.gaps = {}
            return []
        if self._start_s is None:
            self._start_s = now.s
        effects = self._reconciliation.repeat_unfinished(now)
        if self._hyparview.partial:  # HyParView drops links on purpose, and does not restore them
            self._catch_up.replace_lost()
        self._catch_up.give_up_lost(partial(self._hopeless, now))
        grace_s = ALONE_GRACE_S if self._waits_to_be_found else 0.0
        alone_s, give_up_s = self._start_s + grace_s, self._start_s + self._join_timeout_s
        lost_s = self._catch_up.lost_s
        times_s = (alone_s, give_up_s, 0.0 if lost_s is None else lost_s + self._join_timeout_s)
        self._update_hold(now)
        self.deadline_s = min((s for s in (*times_s, self._held_until_s) if s > now.s), default=None)
        if self.is_held:
            return effects
        if self._catch_up or not (self._reconciliation.idle and (self._met_records or now.s >= alone_s)):
            return effects
        if any(self._tables_awaited) and now.s < give_up_s:
            return effects
        # In a large cluster, a node links to a few nodes only, and perhaps not to the one that it joined.
        joined = self._hyparview.partial or self._candidates.joined(now)
        if now.s < give_up_s and not (joined and (self._hyparview.partial or not self._candidates.untried)):
            return effects
        self.ready, self.deadline_s, self._candidates.joining = True, None, False
        silence = {} if joined else self._candidates.join_silence
        self.gaps = silence | self._catch_up.unfinished
        return [*effects, ReportReady(silence, self._catch_up.unfinished)]

    def _update_hold(self, now: Now) -> None:
        if not self._waits_if_refused:
            return
        if any(STARTING_FEATURE not in peer.hello.features for peer in self._peers.values()):
            self._held_until_s = -inf
        elif self._candidates.is_join_refused:
            self._held_until_s = inf
        else:
            # The hold outlasts the last refusal, or one lost dial would let the update go on.
            self._held_until_s = min(self._held_until_s, now.s + self._join_timeout_s)
        self.is_held = now.s < self._held_until_s

    def _hopeless(self, now: Now, peer: bytes, address: str, lost_s: float) -> bool:
        return self._candidates.has_ended(peer, address) or now.s >= lost_s + self._join_timeout_s
