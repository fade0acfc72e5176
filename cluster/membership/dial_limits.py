"""Limits on concurrent dials.

A dial that nobody answers takes three seconds, so hundreds of dead addresses could starve the good ones. Each
source of addresses therefore has its own limit.
"""

from collections.abc import Collection
from dataclasses import dataclass

# A dial without an answer counts as failed after so long, so a dead address holds up neither other dials nor
# readiness, and a new dial does not wait for TCP's backoff. The connection may still become a link until
# `HANDSHAKE_TIMEOUT_S`, unless only beacons named the address: those come from the LAN, and may be forged.
DIAL_S = 3.0

DIALS_IN_FLIGHT_MAX = 8
# Addresses from peers and earlier links. This and the next leave slots for `--join`.
MEMBER_DIALS_MAX = 6
SAVED_DIALS_MAX = 4
# Forged beacons that name one silent host leave half of the slots free.
HINT_DIALS_PER_HOST_MAX = 4

# See `Candidate.is_hidden`.
HIDDEN_AFTER_DIALS = 3


@dataclass(slots=True)
class Candidate:
    address: str
    node_id: bytes | None = None  # the node that we expect at this address
    join: str | None = None  # the `--join` value whose lookup returned this address
    saved: bool = False  # whether we know it only from an earlier run of this node
    beacon: bool = False  # whether we know it only from beacons
    heard: int = 1  # how many beacons named it
    attempts: int = 0  # failed dials since the last success
    has_linked: bool = False  # whether it has ever been the address of a peer
    futile_dials: int = 0  # failed dials while its node was reached through others
    next_s: float = 0.0  # when to dial next
    lost_s: float | None = None  # since when the link to this node is missing
    in_flight: bool = False  # being dialled
    refused: bool = False  # whether a node answered the last time, but one side refused the other
    is_clock_in_doubt: bool = False  # see `DialFailed`
    port_closed: bool = False  # whether the last dial got ECONNREFUSED
    forgotten: bool = False  # whether to drop it when the dial in flight fails
    error: str = ""  # why the last attempt failed or the last link ended

    @property
    def is_hidden(self) -> bool:
        """Whether NAT or a firewall seems to block this address, whether or not its node runs."""
        return self.futile_dials >= HIDDEN_AFTER_DIALS and not self.has_linked and self.join is None

    @property
    def host(self) -> str:
        return self.address.rpartition(":")[0]


def may_dial(candidate: Candidate, in_flight: Collection[Candidate]) -> bool:
    if len(in_flight) >= DIALS_IN_FLIGHT_MAX:
        return False
    # The same node at another address.
    if candidate.node_id is not None and any(c.node_id == candidate.node_id for c in in_flight):
        return False
    if candidate.beacon:
        return sum(c.beacon and c.host == candidate.host for c in in_flight) < HINT_DIALS_PER_HOST_MAX
    if candidate.saved and sum(c.saved for c in in_flight) >= SAVED_DIALS_MAX:
        return False
    return candidate.join is not None or has_member_slot(in_flight)


def has_member_slot(in_flight: Collection[Candidate]) -> bool:
    return sum(c.join is None and not c.beacon for c in in_flight) < MEMBER_DIALS_MAX
