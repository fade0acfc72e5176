"""Decide when a watched member is down or back, and store the notices. No I/O and no clock.

Only watched members are missed, and only they observe. Two entries of the registry hold a member's state:

    up ---> absent ---> reported ---> up
        (1)        (2)           (3)

1. Just before its wait is over, an observer writes `absence/ID`, unless there is one. Concurrent ones merge,
   so all observers agree on one due time and text.
2. When that is due, each observer whose own wait is over stores the same record, and copies the absence into
   `notice/ID`. That needs a key of its own, because it races with step 3.
3. The member deletes both when it is in contact again. If there was a notice, it first posts that it is back.

The version of `notice/ID` is the time stamp of the latest notice, down or back. So however entries merge
after a cut, the key has a value exactly if the last word on that member is "down".

An observer that reaches nobody and newly misses several members reports itself instead, under its own id.
A pause of `nodes/NAME` holds back steps 1 and 2.

A driver calls `tick` after each change of the registry or its members, and when `wait_s` has passed.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from math import inf

from cluster.engine.contacts import Contacts
from cluster.protocol import engine_io as io
from cluster.protocol.engine_io import Now
from cluster.protocol.messages import REGISTRY_FEATURE
from cluster.protocol.table_messages import KeyVersion, RegistryEntry
from cluster.registry.machines import ABSENCE, MEMBER, NOTICE, Machine, Machines
from cluster.registry.table import RegistryTable, read_value
from node.admission import Admission, PostResult
from node.checks.pauses import Pauses
from node.members.notices import Absence, back_notice, down_notice, series_name
from node.plans import firing
from node.plans.plan import Draft
from validator import FUTURE_MS_MAX

# An absence is written this long before it is due, so that concurrent ones have merged by then.
AHEAD_S = 2.0

# Multiples of `down_after`. A goodbye is usually followed by a reboot or an upgrade.
STOPPED_FACTOR = 30
# For a member that the observer did not see go. Machines start at different speeds after a power cut.
UNSEEN_FACTOR = 10

# Links that end so soon after a pause of this node were broken by that pause.
AFTER_PAUSE_S = 10.0

# An absence that nobody has reported by then is written anew, so that its notice is not old at birth.
STALE_MS = 360_000

# A member that went back to a release without a registry cannot say that it is back. After this time,
# another member does.
STAND_IN_S = 30.0

# While a notice waits for peers, and after the store has refused one.
POLL_S, RETRY_S = 0.2, 5.0


@dataclass(frozen=True, slots=True)
class _Missed:
    since: Now
    unseen: bool


class Monitor:
    """Attributes:
    wait_s: after a `tick`, when to call it again.
    stored, refusal: after a `tick`, the texts of the notices that it stored, and why it could not store one.
    """

    def __init__(self, table: RegistryTable, machines: Machines, admission: Admission, ttl_ms: int) -> None:
        self.wait_s = 0.0
        self.stored: list[str] = []
        self.refusal = ""
        self._table = table
        self._pauses = Pauses(table)
        self._machines = machines
        self._admission = admission
        self._stale_ms = min(STALE_MS, ttl_ms // 2)
        self._missed: dict[str, _Missed] = {}  # by member id
        self._stand_in_s: dict[str, float] = {}
        self._first_awake_s: float | None = None
        self._is_cut_off = False
        self._held_s = inf  # since when a notice has been due

    def tick(self, contacts: Contacts, now: Now, *, ready: bool, partial: bool) -> list[io.Input]:
        """Return the inputs for the engine. `partial`: the cluster is above `--mesh-max`."""
        self.wait_s, self.stored, self.refusal = inf, [], ""
        own, others = self._machines.own, self._machines.others()
        if own is None:
            return []
        observes = bool(own.down_after_ms) and not partial
        missing = [m for m in others if observes and m.value.down_after_ms and not m.is_present]
        self._follow(missing, contacts, now)
        if unnoted := self._unnoted(now):  # before a link can bring the end of the absence
            self._wake_in(POLL_S)
            return [io.ChangeTable(REGISTRY_FEATURE, unnoted)]
        if not ready or self._admission.clock_error(now.wall_ms):
            self._wake_in(POLL_S if not ready else RETRY_S)
            return []
        changes: list[RegistryEntry] = []
        if contacts.peers or not missing:
            for id in (self._machines.own_id, *self._predecessors(own.name)):
                changes += self._return(id, contacts, now)
        changes += self._stand_in(others, contacts, now)
        due_at: int | None = None
        for id, proposed in self._overdue(missing, others, contacts, now):
            written, waits_for = self._report(id, proposed, contacts, now)
            changes += written
            due_at = min(filter(None, (due_at, waits_for)), default=None)
        self._held_s = inf if due_at is None else max(min(self._held_s, now.s), contacts.awake_s)
        inputs: list[io.Input] = [io.ChangeTable(REGISTRY_FEATURE, changes)] if changes else []
        if due_at is not None and (probe := firing.probe(contacts, now, due_at, self._held_s)):
            inputs.append(probe)
        return inputs

    def _wake_in(self, seconds: float) -> None:
        self.wait_s = min(self.wait_s, max(seconds, 0.0))

    def _read(self, kind: str, id: str) -> Absence | None:
        return read_value(self._table.of_kind(kind).get(id), Absence)

    # --- who is missed ----------------------------------------------------------------------------------

    def _follow(self, missing: Sequence[Machine], contacts: Contacts, now: Now) -> None:
        if self._first_awake_s is None:
            self._first_awake_s = contacts.awake_s
        is_blind = contacts.awake_s != self._first_awake_s and now.s < contacts.awake_s + AFTER_PAUSE_S
        if self._is_cut_off and contacts.peers:  # the links return one by one
            self._missed, is_blind = {}, True
        self._is_cut_off = not contacts.peers and self._machines.own_id in self._table.of_kind(ABSENCE)
        self._missed = {
            m.id: self._missed.get(m.id) or _Missed(now, is_blind or not m.known) for m in missing
        }

    def _end_s(self, machine: Machine) -> float:
        missed = self._missed[machine.id]
        factor = (
            STOPPED_FACTOR
            if machine.known and machine.known.stopped
            else UNSEEN_FACTOR
            if missed.unseen
            else 1
        )
        return missed.since.s + factor * machine.value.down_after_ms / 1000

    def _overdue(
        self, missing: Sequence[Machine], others: Sequence[Machine], contacts: Contacts, now: Now
    ) -> list[tuple[str, Absence]]:
        """Return whom to report, each with the absence to write if the registry has none."""
        own_id, own, overdue = self._machines.own_id, self._machines.own, list[Machine]()
        for machine in missing:
            if (left_s := self._end_s(machine) - AHEAD_S - now.s) > 0:
                self._wake_in(left_s)
            elif not self._is_paused(machine.value.name, now):
                overdue.append(machine)
        if own is None or not overdue:
            return []
        names = {m.id: m.value.name for m in others} | {own_id: own.name}
        uses = Counter(names.values())
        names = {id: f"{name[:64]}-{id[:4]}" if uses[name] > 1 else name for id, name in names.items()}
        newly = [m for m in missing if self._read(NOTICE, m.id) is None]
        causes = [m for m in overdue if self._read(NOTICE, m.id) is None]
        if self._is_cut_off or (not contacts.peers and len(newly) > 1 and causes):
            if self._is_paused(own.name, now):
                return []
            text = f"{names[own_id]} has lost contact with all other machines"
            return [(own_id, self._absence(own_id, names[own_id], text, (causes or overdue)[0], now))]
        doubt = "" if contacts.peers else f", or {names[own_id]} is cut off"
        return [
            (m.id, self._absence(m.id, names[m.id], f"{names[m.id]} is down{doubt}", m, now)) for m in overdue
        ]

    def _is_paused(self, name: str, now: Now) -> bool:
        if until_ms := self._pauses.until(series_name(name), now.wall_ms):
            self._wake_in(min((until_ms - now.wall_ms) / 1000, RETRY_S))  # the wall clock may jump
        return bool(until_ms)

    def _absence(self, id: str, name: str, text: str, cause: Machine, now: Now) -> Absence:
        missed, last = self._missed[cause.id], self._table.get(f"{NOTICE}/{id}")
        # The notice must rank after the last "back", which a faster clock may have stamped.
        after_ms = 0 if last is None else min(last.version + 1, now.wall_ms + FUTURE_MS_MAX)
        due_at = max(now.wall_ms + int(AHEAD_S * 1000), after_ms)
        return Absence(name, missed.since.wall_ms, missed.unseen, due_at, text)

    # --- down -------------------------------------------------------------------------------------------

    def _report(
        self, id: str, proposed: Absence, contacts: Contacts, now: Now
    ) -> tuple[list[RegistryEntry], int | None]:
        """Take the next step. Return what to write, and the due time if the notice waits for peers."""
        if (reported := self._read(NOTICE, id)) is not None:
            # Entries overtake records, so the notice may have died with the observer that stored it.
            self._store(down_notice(id, reported), now, is_repeat=True)
            return [], None
        absence = self._read(ABSENCE, id)
        if absence is None or not -self._stale_ms < absence.due_at - now.wall_ms <= 2 * FUTURE_MS_MAX:
            self._wake_in(AHEAD_S)
            return [self._table.edit(f"{ABSENCE}/{id}", proposed, now.wall_ms)], None
        if now.wall_ms < absence.due_at:
            self._wake_in((absence.due_at - now.wall_ms) / 1000)
            return [], None
        is_informed = firing.is_informed(contacts, now, min(self._held_s, now.s))
        if not is_informed or firing.horizon_ms(contacts, now) < absence.due_at:
            self._wake_in(POLL_S)
            return [], absence.due_at
        if not self._store(down_notice(id, absence), now):
            return [], None
        return [self._table.edit(f"{NOTICE}/{id}", absence, absence.due_at)], None

    def _unnoted(self, now: Now) -> list[RegistryEntry]:
        """Return the entries for notices that a crash has left in the journal, but not in the registry."""
        return [
            self._table.edit(f"{NOTICE}/{id}", absence, absence.due_at)
            for id in self._table.of_kind(ABSENCE)
            if (absence := self._read(ABSENCE, id))
            and not self._table.holds(KeyVersion(f"{NOTICE}/{id}", absence.due_at))
            and self._admission.holds(down_notice(id, absence).id, now.wall_ms)
        ]

    def _store(self, draft: Draft, now: Now, *, is_repeat: bool = False) -> bool:
        """Return whether the store has the notice, or had it until it was retracted."""
        submission = self._admission.store_own(*draft, now.wall_ms)
        if submission.result is PostResult.STORED:
            self.stored.append(draft.raw)
        elif submission.result is PostResult.FULL or (
            submission.result is PostResult.REFUSED and not is_repeat
        ):
            self.refusal = submission.verdict.reason if submission.verdict else submission.result.value
            self._wake_in(RETRY_S)
            return False
        return True

    # --- back -------------------------------------------------------------------------------------------

    def _predecessors(self, name: str) -> list[str]:
        """Return the forgotten members that were reported under this name, as before a reinstallation."""
        forgotten = self._table.of_kind(NOTICE).keys() - self._table.of_kind(MEMBER).keys()
        return sorted(id for id in forgotten if (notice := self._read(NOTICE, id)) and notice.name == name)

    def _return(self, id: str, contacts: Contacts, now: Now) -> list[RegistryEntry]:
        """Return the tombstones that end an absence, after storing the answer to its notice."""
        kinds = [kind for kind in (ABSENCE, NOTICE) if id in self._table.of_kind(kind)]
        if not kinds:
            return []
        if any(peer.comparing for peer in contacts.peers):  # a later notice may be on its way
            self._wake_in(POLL_S)
            return []
        time_ms = now.wall_ms
        if (reported := self._read(NOTICE, id)) is not None:
            draft = back_notice(id, reported, now.wall_ms)
            if not self._store(draft, now):
                return []
            time_ms = draft.time_stamp
        return [self._table.tombstone(f"{kind}/{id}", time_ms) for kind in kinds]

    def _stand_in(self, others: Sequence[Machine], contacts: Contacts, now: Now) -> list[RegistryEntry]:
        """Of the members that could answer for another, only the one with the lowest id does."""
        mute = [m.id for m in others if m.is_present and m.node != m.value.node]
        self._stand_in_s = {id: self._stand_in_s.get(id, now.s + STAND_IN_S) for id in mute}
        if any(m.is_present and m.id not in mute and m.id < self._machines.own_id for m in others):
            return []
        changes: list[RegistryEntry] = []
        for id, at_s in self._stand_in_s.items():
            if now.s < at_s:
                self._wake_in(at_s - now.s)
            else:
                changes += self._return(id, contacts, now)
        return changes
