"""When a node may conclude that nobody has replaced a plan that is due. One function for each condition."""

from cluster.engine.contacts import WAKING_S, Contact, Contacts
from cluster.engine.readiness import ALONE_GRACE_S
from cluster.protocol.engine_io import Now, Probe

# For a broken link to return, with what was lost on it.
RELINK_S = 1.0

# For a renewal from a node that is reached through others, and so cannot be pinged.
RELAY_MS = 500

# Peers may differ for good, as when a store is full.
DIFFERENCE_S_MAX = 5.0

# Links that break again and again, or a copy that does not end, delay an alarm but do not silence it.
HELD_S_MAX = 300.0


def horizon_ms(contacts: Contacts, now: Now) -> int:
    """Return up to which time plans are due: by this node's clock, and by what each peer said of its own."""
    return min([now.wall_ms, *(peer.clock_ms - _margin_ms(contacts) for peer in contacts.peers)])


def is_informed(contacts: Contacts, now: Now, held_s: float) -> bool:
    """`held_s`: since when a plan has been due without any firing."""
    if not is_awake(contacts, now):
        return False
    return now.s >= held_s + HELD_S_MAX or (
        links_are_steady(contacts, now)
        and all(is_compared(peer, contacts, now) and agrees(peer, now, held_s) for peer in contacts.peers)
    )


def is_awake(contacts: Contacts, now: Now) -> bool:
    """After a start or pause, a node first looks for peers, and hears every node that it knows of."""
    awake_s = now.s - contacts.awake_s
    return awake_s >= WAKING_S or (awake_s >= ALONE_GRACE_S and all_answered(contacts))


def all_answered(contacts: Contacts) -> bool:
    return not contacts.unheard and all(peer.answered for peer in contacts.peers)


def links_are_steady(contacts: Contacts, now: Now) -> bool:
    return now.s >= contacts.lost_s + RELINK_S


def is_compared(peer: Contact, contacts: Contacts, now: Now) -> bool:
    """On an older link, anti-entropy has had its turn."""
    is_old = now.s >= max(peer.up_s, contacts.awake_s) + WAKING_S
    return not peer.comparing and (is_old or peer.compared_s > contacts.awake_s)


def agrees(peer: Contact, now: Now, held_s: float) -> bool:
    """A pong overtakes queued records, but its fingerprint shows that they are missing."""
    return peer.in_sync or peer.compared_s >= held_s or now.s >= held_s + DIFFERENCE_S_MAX


def needs_ping(peer: Contact, contacts: Contacts, now: Now, due_at: int | None) -> bool:
    if not peer.answered and now.s < contacts.awake_s + WAKING_S:
        return True
    # A peer whose clock is behind is asked only when its answer can help.
    return due_at is not None and (
        peer.clock_ms < due_at + _margin_ms(contacts) <= now.wall_ms + peer.offset_ms
    )


def probe(contacts: Contacts, now: Now, due_at: int | None, held_s: float) -> Probe | None:
    """Return what to ask the peers. `due_at` is that of the first plan, if it is due."""
    ping = [peer.node_id for peer in contacts.peers if needs_ping(peer, contacts, now, due_at)]
    compare = [
        peer.node_id
        for peer in contacts.peers
        if due_at is not None
        and not peer.comparing
        and not (is_compared(peer, contacts, now) and agrees(peer, now, held_s))
    ]
    return Probe(ping, compare) if ping or compare else None


def _margin_ms(contacts: Contacts) -> int:
    return RELAY_MS if contacts.relayed else 0
