"""What `peers`, `forget` and `doctor` say about members, from answers as a node gives them."""

from dataclasses import replace

import msgspec
import pytest

from dayfly.cli import peers as commands
from dayfly.cli.doctor.findings import Facts, Probe, Responses, exit_code, findings
from dayfly.cli.doctor.node_state import NodeState
from dayfly.cli.peer_words import Peer
from tests.api.nodes import lone_node
from tests.dayfly.cli.fake_nodes import run

DESK = {"name": "desk", "address": "192.168.100.20:7946", "state": "up", "error": "", "offset_ms": 0}
DESK |= {"member": "d" * 16, "down_after_s": 30}
# After a restart, a node does not know since when a member is off.
NAS = DESK | {"name": "nas", "address": "192.168.100.21:7946", "member": "a" * 16, "state": "lost"}
NAS |= {"error": "it is off, or out of reach", "left_s": None}
UNWATCHED = {"down_after_s": None}


@pytest.fixture(scope="module")
def shown():
    with lone_node() as node:
        return node.get("/v1/node") | {"name": "pi", "member": "b" * 16, "down_after_s": 30}


def facts(shown, *peers):
    responses = Responses("", msgspec.convert(shown, NodeState), msgspec.convert(peers, list[Peer]))
    return Facts("http://127.0.0.1", responses, shown["version"], open_meant=False)


def faults(facts):
    return [f for f in findings(facts) if f.level != "good" and f.check != "loop lag"]


def test_peers_names_a_member_that_is_off_and_shows_who_is_watched(monkeypatch):
    monkeypatch.setattr(commands, "wants_json", bool)
    listed = [DESK, DESK | UNWATCHED | {"name": "laptop"}, NAS]
    lines = run(commands.peers, {"peers": listed, "links": "open"}).stdout.splitlines()
    assert [line.split()[3] for line in lines[:3]] == ["watched", "yes", "no"]
    assert lines[3:5] == [
        "nas (192.168.100.21:7946, watched) is missing: it is off, or out of reach",
        "if a node is gone for good: dayfly forget NAME",
    ]


def test_forget_names_who_has_not_confirmed():
    result = run(commands.forget, {"forgotten": [NAS], "unconfirmed": ["laptop"]}, "nas")
    assert result.exit_code == 0
    assert "not confirmed by laptop" in result.stderr


@pytest.mark.parametrize(
    ("changed", "levels"),
    [
        ({}, ["bad"]),
        (UNWATCHED, ["warning"]),
        ({"state": "stopped", "left_s": 899}, []),
        ({"state": "stopped", "left_s": 901}, ["bad"]),
        (UNWATCHED | {"state": "stopped", "left_s": 901}, []),
    ],
)
def test_only_a_watched_machine_that_is_lost_or_long_stopped_is_bad(shown, changed, levels):
    known = facts(shown, DESK, NAS | changed)
    found = faults(known)
    assert [(f.level, f.fix.endswith("dayfly forget nas")) for f in found] == [(x, True) for x in levels]
    assert exit_code(known, found) == (levels == ["bad"])


def test_an_optional_join_address_need_not_answer(shown):
    known = replace(facts(shown, DESK), joins={"nas:7946": [Probe("192.168.100.21:7946", "refused")]})
    assert [f.check for f in faults(known)] == ["join"]
    assert faults(replace(known, responses=replace(known.responses, optional_joins=["nas:7946"]))) == []


@pytest.mark.parametrize(
    ("own", "peers", "fix"),
    [
        ({}, [], "dayfly invite"),
        ({}, [DESK | UNWATCHED], "--down-after"),
        ({}, [DESK | {"state": "stopped", "left_s": 5}], "start desk"),
        ({"member": ""}, [DESK], "log"),
        ({}, [DESK | {"name": "pi"}], "--name"),
        ({}, [DESK, NAS | {"name": "desk", "state": "stopped", "left_s": 5}], "dayfly forget desk"),
    ],
)
def test_doctor_warns_of_what_hides_or_confuses_a_notice(shown, own, peers, fix):
    (found,) = faults(facts(shown | own, *peers))
    assert found.level == "warning"
    assert fix in found.fix


def test_a_node_without_the_fields_is_judged_only_against_the_settings(shown):
    old = facts({key: value for key, value in shown.items() if key not in ("member", "down_after_s")})
    assert faults(old) == []
    (found,) = faults(replace(old, watch_meant=True))
    assert "restart" in found.fix
