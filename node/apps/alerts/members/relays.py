"""Which missing machines an observer cannot judge, because it has lost the relay before them. No I/O.

A site behind NAT reaches the other sites only through a server. When that link ends, all of them go missing,
which says nothing about them. So they are *out of sight*, and do not count, while all of this holds:

- They were never this node's peers, and went missing together with a node on their path: their *relay*.
- The relay is watched and still missing, so its own alarm stands for theirs.
- This node saw the relay go, and has not slept since then.
- None of them is back, which would show that another path leads there.

The relay need not be this node's own peer. In the line pi1, nas1, nas2, pi2, nas2 is a relay for pi1 too.
"""

from collections.abc import Sequence

from cluster.engine.contacts import Contacts
from cluster.membership.peers import PING_BUSY_S, TIMEOUT_S_MAX
from cluster.registry.machines import Machine

# Links that break at one moment time out within this time.
TOGETHER_S = PING_BUSY_S + TIMEOUT_S_MAX


class LostRelays:
    """Follows the missing watched members. All ids are members' ids.

    Attributes:
        out_of_sight: the relay of each member that does not count now.
        alone_s: when this node has lost its last link, if a relay went with that.
        stranded: the members that went out of sight at `alone_s`, and had links only with this node's
            peers. They are probably alone too. Linked ones may share the relay's house, and its power cut.
    """

    def __init__(self) -> None:
        self.out_of_sight: dict[str, str] = {}
        self.alone_s: float | None = None
        self.stranded: list[str] = []
        # Kept until the member is back, because its relay may restart and go again before that.
        self._relays: dict[str, str] = {}
        self._bypassed: set[str] = set()  # the missing relays around which another path leads

    def was_behind_relay(self, id: str) -> bool:
        return id in self._relays

    def follow(self, missing: Sequence[Machine], others: Sequence[Machine], contacts: Contacts) -> None:
        left_s = {m.id: m.known.left_s for m in missing if m.known}
        self._relays = {id: relay for id, relay in self._relays.items() if id in left_s} | relays_of(missing)
        self._bypassed |= {
            self.out_of_sight[m.id] for m in others if m.is_present and m.id in self.out_of_sight
        }
        self._bypassed.intersection_update(left_s)
        lost = {id for id in left_s if left_s[id] >= contacts.slept_s + TOGETHER_S} - self._bypassed
        self.out_of_sight = {id: relay for id, relay in self._relays.items() if relay in lost}
        last_s = max(left_s.values(), default=None)
        is_alone = not contacts.peers and any(left_s[relay] == last_s for relay in self.out_of_sight.values())
        self.alone_s = last_s if is_alone else None
        lone = {m.id for m in missing if m.known and m.known.is_lone}
        self.stranded = [id for id in self.out_of_sight if id in lone and left_s[id] == self.alone_s]


def relays_of(missing: Sequence[Machine]) -> dict[str, str]:
    """Return the relay of each of these members that went missing behind another of them."""
    ids = {m.known.profile.node_id: m.id for m in missing if m.known}
    return {m.id: ids[m.known.behind] for m in missing if m.known and m.known.behind in ids}
