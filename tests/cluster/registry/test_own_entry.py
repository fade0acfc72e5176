"""What a member writes about itself, and about the disk that it replaces."""

from random import Random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.membership.member_list import MemberList
from cluster.membership.peers import Membership
from cluster.membership.roster import OVERLAP_S, KnownNode, Roster
from cluster.membership.topology import Topology
from cluster.protocol.engine_io import Now
from cluster.protocol.messages import Profile
from cluster.registry.machines import Enrolment, Machines, MemberValue, Replacement
from cluster.registry.own_entry import EARLIER_MAX, JOINS_MAX, OwnEntry
from cluster.registry.table import RegistryTable, read_value

# The node of this run, that of the run before, and one of another machine.
ME, BEFORE, OTHER = (digit * 32 for digit in "528")
HERE, ELSEWHERE = "10.0.0.1:7946", "10.0.0.2:7946"
T0 = 1_800_000_000_000
NOW = Now(100, T0)

FIRST_ENTRY = MemberValue("nas", ME, T0, HERE, enrolled=T0)
LAST_RUN = MemberValue("nas", BEFORE, T0 - 9, HERE, enrolled=7)
OLD_DISK = MemberValue("nas", OTHER, T0 - 5, HERE)

ENROLS = ["member/own"]
RETIRES = ["replaced/own", "-member/old", "member/own"]


class LocalNode:
    """The member `own`, called "nas", whose registry begins with these values."""

    def __init__(self, values, join=(), **enrolment):
        self.table, self.reached = RegistryTable(), {}
        self.membership = Membership(bytes.fromhex(ME), join, Random(1))
        self.roster = Roster(Topology(bytes.fromhex(ME), ()), {})
        liveness = SimpleNamespace(
            roster=self.roster,
            members=MemberList(bytes.fromhex(ME)),
            reached=lambda: self.reached,
            hears_facts=False,
        )
        enrolment = Enrolment("own", "nas", **enrolment)
        self.machines = Machines(self.table, enrolment, self.membership.candidates, liveness)
        self.entry = OwnEntry(self.table, enrolment, self.machines, self.membership)
        self.put(values)

    def put(self, values):
        for key, value in values.items():
            self.table.merge(self.table.edit(key, value, 1), bounded=False)

    def write(self, address=HERE, now=NOW, *, is_informed=True):
        """Merge what the node writes, and return the keys. That of a tombstone begins with a minus."""
        self.machines.follow(now)
        entries = self.entry.changes(address, now, is_informed=is_informed)
        for entry in entries:
            self.table.merge(entry, bounded=False)
        self.machines.follow(now)
        return [entry.key if entry.value else f"-{entry.key}" for entry in entries]

    @property
    def retired(self):
        return read_value(self.table.get("replaced/own"), Replacement).old


@pytest.mark.parametrize(
    ("held", "address", "differences"),
    [
        pytest.param(None, HERE, {}, id="a new member"),
        pytest.param(None, "", {"address": ""}, id="before its first link"),
        pytest.param(LAST_RUN, "", {"earlier": (BEFORE,), "enrolled": 7}, id="a restart"),
        pytest.param(replace(LAST_RUN, address=""), HERE, {"earlier": (BEFORE,)}, id="it had never linked"),
        pytest.param(replace(FIRST_ENTRY, address=ELSEWHERE), HERE, {}, id="a new address"),
        pytest.param(replace(FIRST_ENTRY, name="pi", down_after_ms=5), HERE, {}, id="other settings"),
        pytest.param(
            replace(LAST_RUN, earlier=("0" * 32, *[OTHER] * (EARLIER_MAX - 1))),
            HERE,
            {"earlier": (*[OTHER] * (EARLIER_MAX - 1), BEFORE), "enrolled": 7},
            id="many restarts",
        ),
    ],
)
def test_a_member_corrects_its_entry_once(held, address, differences):
    node = LocalNode({"member/own": held} if held else {})
    assert node.write(address) == ENROLS
    assert node.write(address, Now(101, T0 + 1000)) == []
    assert node.machines.own == replace(FIRST_ENTRY, **differences)


def test_a_node_that_is_not_a_member_writes_nothing():
    node = LocalNode({})
    assert (
        OwnEntry(node.table, None, node.machines, node.membership).changes(HERE, NOW, is_informed=True) == []
    )


def test_the_entry_keeps_the_optional_joins_that_are_still_given():
    joins = [f"host{number:02}:7946" for number in range(JOINS_MAX + 2)]
    node = LocalNode({"member/own": replace(LAST_RUN, optional_joins=("gone:7946", *joins[1:]))}, joins)
    node.write()
    assert node.machines.own.optional_joins == tuple(joins[1:-1])


@pytest.mark.parametrize(
    ("is_leaving", "forget_on_stop", "written"),
    [(True, True, ["-member/own"]), (True, False, []), (False, True, [])],
)
def test_a_member_leaves_at_its_stop_only_if_it_is_to_be_forgotten(is_leaving, forget_on_stop, written):
    node = LocalNode({"member/own": FIRST_ENTRY}, forget_on_stop=forget_on_stop)
    if is_leaving:
        node.entry.is_leaving = True
    assert node.write() == written


@pytest.mark.parametrize(
    ("twin", "started", "earlier", "id"),
    [
        pytest.param(OTHER, T0 - 1, (ME,), ME[:16], id="the twin started first"),
        pytest.param(BEFORE, T0 + 1, (ME,), "own", id="this node started first"),
        pytest.param(BEFORE, T0, (ME,), ME[:16], id="a tie, and the twin has the lower id"),
        pytest.param(OTHER, T0, (ME,), "own", id="a tie, and this node has the lower id"),
        pytest.param(OTHER, T0 - 1, (BEFORE,), "own", id="an earlier run"),
    ],
)
def test_the_later_of_two_twins_takes_a_new_id(twin, started, earlier, id):
    node = LocalNode({"member/own": MemberValue("nas", twin, started, ELSEWHERE, earlier=earlier)})
    assert node.write() == [f"member/{id}"]
    assert node.machines.own_id == id
    assert (twin in node.machines.own.earlier) is (id == "own")


@pytest.mark.parametrize(
    ("others", "enrolled", "written"),
    [
        pytest.param({"a": 5}, None, ENROLS, id="there is room"),
        pytest.param({"a": 5, "z": 7}, None, [], id="a newcomer"),
        pytest.param({"a": 5, "z": 7}, 6, ENROLS, id="another enrolled later"),
        pytest.param({"a": 5, "z": 7}, 8, ["-member/own"], id="it enrolled last"),
        pytest.param({"a": 5, "z": 7}, 7, ENROLS, id="a tie, and it has the lower id"),
        pytest.param({"a": 5, "b": 7}, 7, ["-member/own"], id="a tie, and it has the higher id"),
        pytest.param({"a": 0, "b": 0}, 0, ENROLS, id="its entry lacks the time"),
    ],
)
def test_the_last_to_enrol_withdraws_from_a_full_registry(monkeypatch, others, enrolled, written):
    """`others` has the times at which the other members enrolled."""
    monkeypatch.setattr("cluster.registry.own_entry.MEMBERS_MAX", 2)
    node = LocalNode({f"member/{id}": MemberValue(id, OTHER, 1, enrolled=ms) for id, ms in others.items()})
    if enrolled is not None:
        node.put({"member/own": replace(LAST_RUN, enrolled=enrolled)})
    assert node.write() == written


# --- a new disk -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("values", "down_after_ms", "written"),
    [
        pytest.param({}, 0, RETIRES, id="the same name and address"),
        pytest.param({"member/old": replace(OLD_DISK, name="pi")}, 0, ENROLS, id="another name"),
        pytest.param({"member/old": replace(OLD_DISK, address=ELSEWHERE)}, 0, ENROLS, id="another address"),
        pytest.param({"member/old": replace(OLD_DISK, down_after_ms=5)}, 0, ENROLS, id="a watch would end"),
        pytest.param({"member/old": replace(OLD_DISK, down_after_ms=5)}, 9, RETIRES, id="both are watched"),
        pytest.param({"member/own": replace(LAST_RUN, address="")}, 0, RETIRES, id="it had never linked"),
        pytest.param({"member/own": LAST_RUN}, 0, ENROLS, id="the disk is not new"),
        pytest.param(
            {"member/own": LAST_RUN, "replaced/old": Replacement("nas", ("own",), 1)},
            0,
            ["replaced/own", "-member/old", "-replaced/old", "member/own"],
            id="the disk returns to its place",
        ),
    ],
)
def test_a_disk_retires_the_absent_member_whose_place_it_has_taken(values, down_after_ms, written):
    assert LocalNode({"member/old": OLD_DISK} | values, down_after_ms=down_after_ms).write() == written


@pytest.mark.parametrize("start", [{"address": ""}, {"is_informed": False}])
def test_a_new_disk_retires_nobody_until_it_knows_its_address_and_who_runs(start):
    node = LocalNode({"member/old": OLD_DISK})
    assert node.write(**start) == ENROLS
    node.write(is_informed=False)
    assert node.write() == ["replaced/own", "-member/old"]
    assert node.retired == ("old",)


def test_a_new_disk_stays_in_a_full_registry_while_it_may_replace_a_member(monkeypatch):
    monkeypatch.setattr("cluster.registry.own_entry.MEMBERS_MAX", 1)
    assert LocalNode({"member/old": OLD_DISK}).write(is_informed=False) == ENROLS


def test_the_address_that_a_peer_sees_counts_too():
    node = LocalNode({"member/old": replace(OLD_DISK, address="192.0.2.1:7946")})
    node.membership.peers[b"peer"] = SimpleNamespace(hello=SimpleNamespace(seen="192.0.2.1"))
    assert node.write() == RETIRES


@pytest.mark.parametrize(("ran_s", "written"), [(OVERLAP_S - 1, RETIRES), (OVERLAP_S, ENROLS)])
def test_a_member_that_has_run_beside_this_one_is_another_machine(ran_s, written):
    node, key = LocalNode({"member/old": OLD_DISK}), bytes.fromhex(OTHER)
    node.roster.departed[key] = KnownNode(Profile(key, "nas"), arrived_s=50, left_s=50 + ran_s)
    assert node.write() == written


def test_a_member_that_runs_is_not_retired():
    node = LocalNode({"member/old": OLD_DISK})
    node.reached[OTHER] = "nas"
    assert node.write() == ENROLS


@pytest.mark.parametrize(
    ("returns", "is_running", "written"),
    [("old", True, ["-replaced/own"]), ("old", False, []), ("pi", True, [])],
)
def test_a_replacement_is_taken_back_if_the_retired_member_runs_again(returns, is_running, written):
    node = LocalNode({"member/old": OLD_DISK})
    assert node.write() == RETIRES
    node.put({f"member/{returns}": OLD_DISK})
    node.reached = {OTHER: "nas"} if is_running else {}
    assert node.write() == written


def test_a_replacement_stays_if_the_retired_member_has_run_and_gone_again():
    node, key = LocalNode({"member/old": OLD_DISK}), bytes.fromhex(OTHER)
    assert node.write() == RETIRES
    node.put({"member/old": OLD_DISK})
    node.roster.departed[key] = KnownNode(Profile(key, "nas"), arrived_s=50, left_s=51)
    assert node.write() == []


@pytest.mark.parametrize(("inherited", "retired"), [("a", "a"), ("abcd", "bcd")])
def test_a_new_disk_inherits_the_latest_predecessors_of_the_old_one(inherited, retired):
    node = LocalNode({"member/old": OLD_DISK, "replaced/old": Replacement("nas", tuple(inherited), 1)})
    node.write()
    assert node.retired == (*retired, "old")
