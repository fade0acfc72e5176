"""Pings: failure detection, clock checks, and the trigger of anti-entropy.

Ping and pong carry a fingerprint of the sender's records; a mismatch starts a reconciliation. `lag_ms` is the
lag of the sender's event loop.
"""

from collections.abc import Iterable

from cluster.membership.link_state import LinkState
from cluster.membership.peers import Membership, Peer
from cluster.protocol.compatibility import clock_refusal
from cluster.protocol.engine_io import CloseLink, Effect, Now, Send
from cluster.protocol.items import Holdings
from cluster.protocol.messages import Ping, Pong
from cluster.sync.reconciliation import Reconciliation


class Pings:
    def __init__(
        self,
        membership: Membership,
        reconciliation: Reconciliation,
        holdings: Holdings,
        link_state: LinkState,
    ) -> None:
        self._link_state = link_state
        self._membership = membership
        self._reconciliation = reconciliation
        self._holdings = holdings
        self.deadline_s: float | None = None  # when to call `tick` next; it may be too early

    def plan(self) -> None:
        self.deadline_s = self._membership.deadline_s

    def tick(self, lag_ms: int, now: Now) -> list[Effect]:
        effects: list[Effect] = []
        for node_id, peer in self._membership.peers.items():
            if now.s >= peer.close_s:
                silent_s = now.s - peer.heard_s
                effects.append(
                    CloseLink(node_id, "silent", f"link closed: the peer was silent for {silent_s:.1f} s")
                )
            elif now.s >= peer.ping_due_s:
                effects.append(Send(node_id, self._make_ping(peer, lag_ms, now)))
        return effects

    def probe(self, nodes: Iterable[bytes], lag_ms: int, now: Now) -> list[Effect]:
        """Ping these peers now, unless a ping is on its way: a second one would void its pong."""
        peers = self._membership.peers
        idle = [node for node in nodes if node in peers and peers[node].ping_sent_s is None]
        return [Send(node, self._make_ping(peers[node], lag_ms, now)) for node in idle]

    def ping(self, node_id: bytes, ping: Ping, lag_ms: int, now: Now) -> list[Effect]:
        peer = self._membership.peers[node_id]
        peer.pinged_s, peer.clock_ms = now.s, ping.wall_ms
        if ping.rtt_us:
            peer.rtt_ms = ping.rtt_us / 1000
        peer.lag_ms, peer.records, peer.offset_ms = ping.lag_ms, ping.records, ping.wall_ms - now.wall_ms
        fingerprint = self._reconciliation.fingerprint(
            ping.wall_ms - ping.lower_age_ms, ping.wall_ms - ping.upper_age_ms
        )
        table = self._link_state.table_for(node_id) if self._link_state.differs(ping.topology) else []
        pong = Pong(ping.seq, now.wall_ms, lag_ms, len(self._holdings), fingerprint, bool(table))
        return [Send(node_id, pong), *table, *self._compare(node_id, fingerprint == ping.fingerprint, now)]

    def pong(self, node_id: bytes, pong: Pong, now: Now) -> list[Effect]:
        peer = self._membership.peers[node_id]
        peer.clock_ms = pong.wall_ms
        if pong.seq != peer.ping_seq or peer.ping_sent_s is None:
            return []
        rtt_s, peer.ping_sent_s, peer.pinged_s = now.s - peer.ping_sent_s, None, now.s
        peer.rtt_ms, peer.lag_ms, peer.records = rtt_s * 1000, pong.lag_ms, pong.records
        peer.offset_ms = pong.wall_ms - (peer.ping_sent_wall_ms + int(rtt_s * 500))
        same = self._reconciliation.fingerprint(*peer.ping_window_ms) == pong.fingerprint
        table = self._link_state.table_for(node_id) if pong.topology_differs else []
        return table + self._compare(node_id, same, now)

    def _make_ping(self, peer: Peer, lag_ms: int, now: Now) -> Ping:
        lower_age_ms, upper_age_ms = self._reconciliation.window_ages_ms(max(-peer.offset_ms, 0))
        peer.ping_seq += 1
        peer.ping_sent_s, peer.ping_sent_wall_ms = now.s, now.wall_ms
        peer.ping_window_ms = (now.wall_ms - lower_age_ms, now.wall_ms - upper_age_ms)
        fingerprint = self._reconciliation.fingerprint(*peer.ping_window_ms)
        held = len(self._holdings)
        rtt_us = int((peer.rtt_ms or 0.0) * 1000)
        return Ping(
            seq=peer.ping_seq,
            wall_ms=now.wall_ms,
            lag_ms=lag_ms,
            records=held,
            lower_age_ms=lower_age_ms,
            upper_age_ms=upper_age_ms,
            fingerprint=fingerprint,
            rtt_us=rtt_us,
            topology=self._link_state.checksum,
        )

    def _compare(self, node_id: bytes, same: bool, now: Now) -> list[Effect]:
        peer = self._membership.peers[node_id]
        peer.quiet_s = self._membership.quiet_s
        self.plan()
        refusal = clock_refusal(peer.offset_ms)
        if refusal is not None:
            return [CloseLink(node_id, *refusal)]
        peer.in_sync = same
        if same:
            peer.synced_s = now.s
            self._reconciliation.equals(node_id)
            return []
        ours = (len(self._holdings), self._membership.node_id) < (peer.records, node_id)
        return self._reconciliation.differs(node_id, now, ours=ours)
