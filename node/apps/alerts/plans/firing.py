"""When a node may conclude that nobody has replaced a plan that is due. One function for each condition."""

from cluster.engine.contacts import WAKING_S, Contact, Contacts
from cluster.engine.readiness import ALONE_GRACE_S
from cluster.protocol.engine_io import Now, Probe

# After a link breaks, a node waits this long for it to return and bring the renewals that were lost on it.
RELINK_S = 1.0

# The extra wait for a renewal from a node that is reached through others, and so cannot be pinged.
RELAY_MS = 500

# The longest wait for a peer's records to equal this node's. They may differ for good, as when a store is
# full.
DIFFERENCE_S_MAX = 5.0

# The longest wait for steady links and finished comparisons. Links that break again and again, or a transfer
# that does not end, delay an alarm but do not silence it.
WAITING_S_MAX = 300.0

# The time that a ping has travelled makes its sender's clock look behind, usually by far less than this.
_OFFSET_ERROR_MS = 1_000


def horizon_ms(contacts: Contacts, now: Now) -> int:
    """Return up to which time plans are due: by this node's clock, and by what each peer said of its own.

    A renewal overtakes ordinary records, but not urgent ones. So behind a backlog of urgent records, a plan
    waits until that backlog has arrived up to its due time, for at most `WAITING_S_MAX`. Its time stamps are
    converted to the slowest clock, because a renewal is in time by that one.
    """
    clocks_ms = [peer.clock_ms - _margin_ms(contacts) for peer in contacts.peers]
    slowest_ms = min([0, *(peer.offset_ms for peer in contacts.peers)])
    backlogs_ms = [
        max(peer.urgent_ms - peer.offset_ms + slowest_ms, now.wall_ms - round(WAITING_S_MAX * 1000))
        for peer in contacts.peers
        if peer.urgent_ms is not None and not peer.in_sync
    ]
    return min([now.wall_ms, *clocks_ms, *backlogs_ms])


def lead_ms(contacts: Contacts) -> int:
    """Return how far this node's clock is surely ahead of the slowest linked one."""
    return max([0, *(-peer.offset_ms - _OFFSET_ERROR_MS for peer in contacts.peers)])


def is_informed(contacts: Contacts, now: Now, waiting_since_s: float) -> bool:
    """Return whether this node would have heard of a renewal by now, or has waited as long as it may.

    `waiting_since_s` is the monotonic time since which a plan has been due, and none has fired.
    """
    if not is_awake(contacts, now):
        return False
    if now.s >= waiting_since_s + WAITING_S_MAX:
        return True
    if not links_are_steady(contacts, now):
        return False
    return all(is_compared(p, contacts, now) and agrees(p, now, waiting_since_s) for p in contacts.peers)


def is_awake(contacts: Contacts, now: Now) -> bool:
    """Return whether the node has caught up after its start or last pause.

    It first looks for peers, and hears every node that it knows of. After `WAKING_S` it stops waiting for
    those that stay silent.
    """
    awake_s = now.s - contacts.awake_s
    return awake_s >= WAKING_S or (awake_s >= ALONE_GRACE_S and all_answered(contacts))


def all_answered(contacts: Contacts) -> bool:
    return not contacts.unheard and all(peer.answered for peer in contacts.peers)


def links_are_steady(contacts: Contacts, now: Now) -> bool:
    return now.s >= contacts.lost_s + RELINK_S


def is_compared(peer: Contact, contacts: Contacts, now: Now) -> bool:
    """Return whether this node has fetched the records that it lacked when the link came up or it woke.

    A new link needs a finished comparison. On a link older than `WAKING_S`, the periodic anti-entropy has had
    its turn, so it is enough that no comparison is running.
    """
    is_old = now.s >= max(peer.up_s, contacts.awake_s) + WAKING_S
    return not peer.comparing and (is_old or peer.compared_s > contacts.awake_s)


def agrees(peer: Contact, now: Now, waiting_since_s: float) -> bool:
    """Return whether the peer seems to hold no renewal that this node lacks.

    A pong alone does not show that, because it overtakes queued records. But its fingerprint then differs
    from this node's, and the node waits for a comparison, or for `DIFFERENCE_S_MAX`. That limit does not
    hold while a backlog crowds out records that nobody pushes: a comparison is given up after a minute.
    """
    if peer.in_sync or peer.compared_s >= waiting_since_s:
        return True
    return now.s >= waiting_since_s + DIFFERENCE_S_MAX and not peer.is_crowded_out


def needs_ping(peer: Contact, contacts: Contacts, now: Now, due_at: int | None) -> bool:
    """Return whether the peer has yet to answer after a start or pause, or to show that the plan is due."""
    if not peer.answered and now.s < contacts.awake_s + WAKING_S:
        return True
    # A peer whose clock is behind is asked only when its answer can help.
    return due_at is not None and (
        peer.clock_ms < due_at + _margin_ms(contacts) <= now.wall_ms + peer.offset_ms
    )


def probe(contacts: Contacts, now: Now, due_at: int | None, waiting_since_s: float) -> Probe | None:
    """Return what to ask the peers. `due_at` is that of the first plan, if it is due."""
    ping = [peer.node_id for peer in contacts.peers if needs_ping(peer, contacts, now, due_at)]
    compare = [
        peer.node_id
        for peer in contacts.peers
        if due_at is not None
        and not peer.comparing
        and not (is_compared(peer, contacts, now) and agrees(peer, now, waiting_since_s))
    ]
    return Probe(ping, compare) if ping or compare else None


def _margin_ms(contacts: Contacts) -> int:
    return RELAY_MS if contacts.relayed else 0
