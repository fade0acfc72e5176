"""`dayfly doctor` with nodes that are healthy, refused by others, full or missing. Each problem has a fix."""

import contextlib
import socket
import sys
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest

from cluster.keys.cluster_key import ClusterKey
from dayfly.cli.doctor.finding import Finding
from dayfly.cli.doctor.findings import (
    CLOCK_WARN_MS,
    LAG_BAD_MS,
    LAG_WARN_MS,
    Facts,
    Probe,
    Responses,
    exit_code,
    findings,
)
from dayfly.cli.doctor.node_state import NodeState
from dayfly.cli.peer_words import Peer
from tests.api.nodes import lone_node
from tests.certificates import make_certificate
from tests.dayfly.cli.fake_nodes import shown_peer
from tests.dayfly.commands import Result, answering, dayfly, on_terminal
from tests.doctor import PATIENT_DOCTOR, forked_doctor
from tests.processes import ROOT, NodeProcess, cluster, free_port, wait_until

AHEAD = "import time\n_now = time.time_ns\ntime.time_ns = lambda: _now() + 300 * 10**9\n"
"""Python code that sets the wall clock of a process five minutes ahead."""


def doctor(node: NodeProcess, *options: str) -> Result:
    """Run doctor with the settings of this node."""
    return forked_doctor(*node.arguments, *options)


def refused(node: NodeProcess) -> bool:
    """Return whether a peer has refused this node."""
    with contextlib.suppress(OSError):
        return any(peer["code"] for peer in node.get("/v1/peers")["peers"])
    return False


def finds(node: NodeProcess, address: str) -> bool:
    """Return whether this node has found another cluster at this address, and no other."""
    return bool(node.get("/v1/peers")["other_clusters"] == [address])


def level(result: Result) -> dict[str, set[str]]:
    """Return the names of the checks by level: good, warning or bad."""
    found: dict[str, set[str]] = {}
    for line in result.lines:
        assert bool(line["fix"]) == (line["level"] != "good"), line
        found.setdefault(line["level"], set()).add(line["check"])
    return found


# --- real nodes -----------------------------------------------------------------------------------------


@pytest.mark.heavy
def test_an_address_that_connects_and_gives_no_handshake_may_be_frozen_or_behind_a_small_mtu() -> None:
    with cluster() as c, socket.create_server(("127.0.0.1", 0)) as silent:
        node = c.add("--join", f"127.0.0.1:{silent.getsockname()[1]}", multicast=False)
        node.wait_logged("may be frozen, or the MTU")
        (peer,) = [line for line in doctor(node).lines if line["check"] == "peer"]
    assert "no handshake" in peer["found"]
    assert all(cause in peer[part] for cause in ("frozen", "MTU") for part in ("found", "fix"))
    assert "firewall" not in peer["fix"]


@pytest.mark.heavy
def test_two_nodes_that_are_well_are_found_well() -> None:
    """For healthy nodes, every check of `dayfly doctor` is good, and the exit code is 0."""
    with cluster() as c:
        first, _ = c.start(2)
        result = doctor(first)
        assert (result.code, result.err) == (0, "")
        assert level(result) == {
            "good": {
                *("node", "ready", "peer port", "multicast", "announced", "peers", "clock", "links"),
                *("access", "open peer", "store", "journal", "files", "videos", "loop lag"),
            }
        }
        without_settings = forked_doctor("--node", first.url)
        levels = set(level(without_settings))
        assert (without_settings.code, levels) == (0, {"good"}), without_settings.out
        quiet = doctor(first, "--quiet")
        assert (quiet.code, quiet.out, quiet.err) == (0, "", "")
        shown = on_terminal(*first.arguments, "--http", first.url, command=[sys.executable, *PATIENT_DOCTOR])
        assert "good     multicast  multicast works on 127.0.0.1" in shown


@pytest.mark.heavy
def test_two_nodes_with_different_keys_say_that_they_have_found_each_other(tmp_path: Path) -> None:
    """They cannot read each other's beacons, so nobody knows whether they were meant to connect."""
    with cluster() as c:
        for name in ("one", "two"):
            (tmp_path / name).write_text(ClusterKey(name.ljust(32).encode()).line)
            (tmp_path / name).chmod(0o600)
            c.add("--key-file", str(tmp_path / name))
        for node, other in (c.nodes, c.nodes[::-1]):
            node.wait_ready()
            address = other.wait_ready().get("/v1/node")["peer"]
            wait_until(partial(finds, node, address), "the other node is found")
            node.wait_logged(f'"address": "{address}"')
            assert f"other clusters here: {address} (another --key-file" in on_terminal(
                "peers", "--node", node.url
            )
            (others,) = [line for line in doctor(node).lines if line["check"] == "others"]
            assert others["level"] == "warning"
            assert address in others["found"]
            assert "--key-file" in others["fix"]


@pytest.mark.heavy
def test_a_node_that_its_cluster_refuses_gets_the_reason_and_a_fix(tmp_path: Path) -> None:
    """A node can have the wrong cluster name, key or clock.

    Doctor names the cause and the setting to change. It also reports a full store.
    """
    for name in ("one", "two"):
        (tmp_path / name).write_text(ClusterKey(name.ljust(32).encode()).line)
        (tmp_path / name).chmod(0o600)
    (tmp_path / "sitecustomize.py").write_text(AHEAD)
    key, other_key = (("--key-file", str(tmp_path / name)) for name in ("one", "two"))
    with cluster() as c:
        node = c.add("--records-max", "3", *key, multicast=False).wait_ready()
        for i in range(3):
            node.post(f"raw {i}")
        join = ("--join", node.get("/v1/node")["peer"])
        late = NodeProcess(["--cluster", c.name, "--multicast", "off", *key, *join], free_port())
        late.arguments += ["--http", f"127.0.0.1:{late.port}"]
        late.prefix = ("env", f"PYTHONPATH={tmp_path}:{ROOT}")
        c.nodes.append(late.start())
        misfits = {
            "cluster": c.add("--cluster", "another", *join, *key, multicast=False),
            "key": c.add(*other_key, *join, multicast=False),
            "clock": late,
        }
        fixes = {"cluster": "--cluster", "key": "--key-file, unless one was removed", "clock": "NTP"}
        for code, misfit in misfits.items():
            wait_until(partial(refused, misfit), f"the node is refused because of its {code}")
            result = doctor(misfit)
            assert (result.code, level(result)["bad"] - {"join", "peers"}) == (1, {code})
            (line,) = [line for line in result.lines if line["check"] == code]
            assert fixes[code] in line["fix"]
        full = doctor(node)
        assert full.code == 1
        assert [x["found"] for x in full.lines if x["check"] == "store"] == [
            "full: 3 of 3 records, 0.0 of 512 MiB; the node refuses new records"
        ]


@pytest.mark.heavy
def test_a_join_that_nobody_answers_is_bad_for_a_node_that_is_alone() -> None:
    """Doctor reports the address to join as bad, because it does not answer either.

    A host name that does not exist is bad too.
    """
    nowhere = f"127.0.0.1:{free_port()}"
    with lone_node("--join", nowhere) as node:
        wait_until(lambda: bool(node.get("/v1/peers")["peers"]), "the node has tried the address")
        result = doctor(node, "--join", "no.such.name.invalid:1")
    assert result.code == 1
    assert {"join", "peer"} <= level(result)["bad"]
    joins = [line["found"] for line in result.lines if line["check"] == "join"]
    assert any(found.startswith(f"{nowhere} does not answer") for found in joins)
    assert any(found.startswith("no.such.name.invalid:1 does not answer") for found in joins)


@pytest.mark.parametrize(
    "answer",
    [
        b"SSH-2.0-OpenSSH\r\n",
        b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}",
    ],
)
@pytest.mark.heavy
def test_without_a_node_doctor_checks_whether_one_could_start(tmp_path: Path, answer: bytes) -> None:
    """If no node is running, `dayfly doctor` checks whether one could start, and exits with code 3."""
    free = dayfly("doctor", "--http", f"http://127.0.0.1:{free_port()}", cwd=tmp_path)
    assert free.code == 3
    assert level(free) == {"bad": {"node"}, "good": {"port", "multicast"}}
    missing = str(tmp_path / "no.key")
    with answering(answer) as url:
        busy = dayfly("doctor", "--http", url, "--no-multicast", "--key-file", missing, cwd=tmp_path)
    assert busy.code == 3
    assert level(busy) == {"bad": {"node", "port", "key"}, "good": {"multicast"}}
    assert "--http" in busy.lines[0]["fix"]
    assert dayfly("doctor", "--ttl", "never", cwd=tmp_path).code == 2


@pytest.mark.heavy
def test_a_node_with_https_is_found_there(tmp_path: Path) -> None:
    """Doctor finds the node by its settings.

    The node's user needs no `--ca`. Another user is told that the node is not trusted.
    """
    certificate, key = make_certificate(tmp_path)
    https = ("--http-cert", str(certificate), "--http-key", str(key))
    with lone_node(*https, tls=True) as node:
        assert forked_doctor("--quiet", *node.arguments, "--ca", str(certificate)).code == 0
        assert doctor(node, "--quiet").code == 0
        stranger = dayfly("doctor", *node.arguments, HOME=str(tmp_path), XDG_STATE_HOME=str(tmp_path))
        assert stranger.code == 3
        assert "is not trusted" in stranger.lines[0]["found"]


# --- single checks --------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def shown() -> Iterator[dict[str, Any]]:
    """Return what a real node says about itself."""
    with lone_node() as node:
        yield node.get("/v1/node")


def facts(shown: dict[str, Any], *peers: dict[str, Any], **changed: Any) -> Facts:
    """Return the facts about a healthy node, with some of its values changed."""
    responses = Responses("", msgspec.convert(shown | changed, NodeState), msgspec.convert(peers, list[Peer]))
    return Facts("http://x", responses, shown["version"], open_meant=False)


def of(check: str, facts: Facts) -> list[tuple[str, str]]:
    """Return level and fix of each result for this check. Check that every problem has a fix."""
    found = list(findings(facts))
    assert all(bool(f.fix) == (f.level != "good") for f in found)
    return [(f.level, f.fix) for f in found if f.check == check]


def test_levels_change_at_their_limits(shown: dict[str, Any]) -> None:
    """Doctor's warnings start exactly at their limits. A value just below a limit is good."""

    def lag(ms: float) -> str:
        return of("loop lag", facts(shown, loop_lag=shown["loop_lag"] | {"recent_ms": ms}))[0][0]

    assert [lag(ms) for ms in (LAG_WARN_MS - 1, LAG_WARN_MS, LAG_BAD_MS - 1, LAG_BAD_MS)] == [
        *("good", "warning", "warning", "bad")
    ]
    clocks = [of("clock", facts(shown, shown_peer(offset_ms=-CLOCK_WARN_MS - i)))[0][0] for i in (0, 1)]
    assert clocks == ["good", "warning"]

    def store(records: int, size: int) -> str:
        limits = shown["limits"] | {"records_max": 10, "bytes_max": 1 << 30}
        return of("store", facts(shown, records=records, bytes=size, limits=limits))[0][0]

    mib = 1 << 20
    assert [store(n, 0) for n in (8, 9, 10)] == ["good", "warning", "bad"]
    assert [store(0, size) for size in (0, 1023 * mib, 1023 * mib + 1)] == ["good", "warning", "bad"]


def test_an_open_cluster_that_others_reach_is_warned_of_unless_it_is_meant(shown: dict[str, Any]) -> None:
    """Doctor warns of unencrypted links that others can reach, unless `--open` is set."""
    reached = facts(shown, peer="192.0.2.7:7946")
    assert of("links", facts(shown))[0][0] == "good"
    assert of("links", reached)[0][0] == "warning"
    assert "keygen" in of("links", reached)[0][1]
    assert of("links", replace(reached, open_meant=True))[0][0] == "good"
    assert of("links", facts(shown, peer="192.0.2.7:7946", links="encrypted, key 1"))[0][0] == "good"


def test_another_cluster_is_no_problem_for_a_node_with_peers(shown: dict[str, Any]) -> None:
    """Two clusters can share a network on purpose."""
    alone, linked = facts(shown), facts(shown, shown_peer())
    for each in (alone, linked):
        each.responses.other_clusters.append("10.0.0.9:7")
    assert of("others", alone)[0][0] == "warning"
    assert of("others", linked) == [("good", "")]


def test_a_node_that_cannot_encode_matters_only_if_videos_wait(shown: dict[str, Any]) -> None:
    def levels(**states: int) -> list[str]:
        media = {"ffmpeg": "", "trouble": "ffmpeg is not installed", "encoding": 0, "states": states}
        return [level for level, _ in of("videos", facts(shown, media=media))]

    assert levels() == levels(waiting=3, encoding=1) == ["good"]
    assert levels(waiting=1, dead=1) == ["warning", "warning"]


def test_a_journal_error_is_bad_and_damage_a_warning(shown: dict[str, Any]) -> None:
    """If the disk fails, doctor reports an error. If a damaged file was replaced, it warns."""
    well = {"path": "/d", "restored": 0, "waiting": 0, "trouble": "", "set_aside": ""}
    well |= {"read_error": "", "damaged": 0, "lacks_records": False}
    assert of("journal", facts(shown, journal=well))[0][0] == "good"
    assert of("journal", facts(shown, journal=well | {"trouble": "the disk is full"}))[0][0] == "bad"
    assert of("journal", facts(shown, journal=well | {"read_error": "disk I/O error"}))[0][0] == "bad"
    assert of("journal", facts(shown, journal=well | {"damaged": 1}))[0][0] == "warning"
    assert of("journal", facts(shown, journal=well | {"lacks_records": True}))[0][0] == "warning"
    aside = "/d/journal-damaged-20261121T120000.sqlite"
    damaged = facts(shown, journal=well | {"set_aside": aside})
    fix = f"check the disk, then delete {aside} and, if it exists, {aside}-wal"
    assert of("journal", damaged) == [("warning", fix)]


@pytest.mark.parametrize(
    ("changed", "advice"),
    [
        ({"mode": "off"}, ""),
        ({"mode": "off", "trouble": "cannot write"}, "--files off"),
        ({"states": {"no-room": 1}}, "--files-max"),
        ({"mode": "all", "bytes": 9, "bytes_max": 10}, "--files-max"),
        ({"mode": "on-demand", "bytes": 9, "bytes_max": 10}, ""),
        ({"no_source": 1}, "send the files again"),
        ({"totals": {"damaged_chunks": 1}}, "check the disk"),
    ],
)
def test_a_files_error_is_a_warning(shown: dict[str, Any], changed: dict[str, Any], advice: str) -> None:
    """It is not bad, because records still work."""
    level, fix = of("files", facts(shown, files=shown["files"] | changed))[-1]
    assert level == ("warning" if advice else "good")
    assert advice in fix


def test_a_target_that_failed_last_is_a_warning(shown: dict[str, Any]) -> None:
    """Each target gets a finding."""
    targets = [{"target": "a:1", "status": status, "message": ""} for status in (0, 200, 504)]
    assert [level for level, _ in of("target", facts(shown, targets=targets))] == ["good", "good", "warning"]


def test_silent_multicast_closed_ports_and_other_settings_are_told(shown: dict[str, Any]) -> None:
    """Doctor reports a firewall that blocks packets, and settings that differ from the node's own."""
    base = facts(shown, shown_peer())
    silent = replace(base, group="239.1.1.1:7", sent_on=["127.0.0.1", "10.0.0.1"], heard_on=["127.0.0.1"])
    (multicast,) = [f for f in findings(silent) if f.check == "multicast"]
    assert multicast.level == "warning"
    assert "does not work on 10.0.0.1" in multicast.found
    assert of("peer port", replace(base, own=[Probe("127.0.0.1:7", "refused")]))[0][0] == "bad"
    assert of("version", replace(base, version="9"))[0][0] == "warning"
    assert of("settings", base) == []
    assert of("settings", replace(base, settings={"cluster": "other"}))[0][0] == "warning"
    assert of("settings", replace(base, settings={"ttl": "1000 ms"}))[0][0] == "warning"
    assert of("settings", replace(base, settings={"cluster": shown["cluster"]})) == []
    lost = shown_peer(state="lost", error="Connection refused", code="")
    assert of("peer", facts(shown, lost))[0][0] == "bad"
    assert of("peer", facts(shown, lost, shown_peer()))[0][0] == "warning"


def test_a_link_that_ends_again_and_again_is_a_warning_in_a_mesh(shown):
    assert of("link", facts(shown, shown_peer(drops=2))) == []
    assert of("link", facts(shown, shown_peer(drops=3), tier="partial")) == []
    ((level, fix),) = of("link", facts(shown, shown_peer(drops=3)))
    assert level == "warning"
    assert "MTU" in fix
    assert fix.index("overloaded") < fix.index("MTU")


@pytest.mark.parametrize(
    ("held", "tombstones", "theirs", "in_sync", "expected"),
    [
        (16_789, 0, 27_000, False, "is behind birch by about 10,000 records"),
        (16_789, 0, 27_000, None, "is behind birch by about 10,000 records"),
        (5000, 0, 5100, False, "is behind birch by about 100 records"),
        (3, 0, 20, False, "is behind birch by about 17 records"),
        (3, 0, 4, False, "is behind birch by 1 record"),
        (5000, 0, 5099, False, "has caught up with its cluster"),  # a stream on a slow link
        (5000, 0, 9000, True, "has caught up with its cluster"),  # a stream on a fast link
        (5000, 4000, 9000, False, "has caught up with its cluster"),
        (9000, 0, 5000, False, "has caught up with its cluster"),
        (0, 0, 0, None, "has caught up with its cluster"),
    ],
)
def test_a_peer_that_clearly_holds_more_is_named(shown, held, tombstones, theirs, in_sync, expected):
    peers = [shown_peer(name="yew", records=held, in_sync=False), shown_peer(records=theirs, in_sync=in_sync)]
    gathered = facts(shown, *peers, records=held, withdrawals=tombstones)
    (ready,) = (finding for finding in findings(gathered) if finding.check == "ready")
    assert ready.found == f"the node {expected}"
    assert ready.level == ("warning" if "behind" in expected else "good")


def test_a_new_node_that_copies_for_long_is_not_told_to_connect(shown):
    gathered = facts(shown, shown_peer(records=9000), started_at=0)
    gathered = replace(gathered, responses=replace(gathered.responses, ready=503))
    ((level, fix),) = of("ready", gathered)
    assert level == "bad"
    assert fix.startswith("keep both nodes running")


def test_nodes_that_are_heard_in_vain_point_to_the_firewall(shown):
    alone, linked = facts(shown), facts(shown, shown_peer())
    for each in (alone, linked):
        each.responses.heard_in_vain.update({"10.0.0.8:7": "timed out", "10.0.0.9:7": "timed out"})
    assert [of("firewall", each)[0][0] for each in (alone, linked)] == ["bad", "warning"]
    (found,) = [f.found for f in findings(alone) if f.check == "firewall"]
    assert found.startswith("I hear 2 nodes and cannot connect to them; check the firewall")


def test_only_what_is_bad_ends_with_1(shown: dict[str, Any]) -> None:
    """A warning from `dayfly doctor` does not change the exit code, so that a container does not restart."""
    base = facts(shown)
    assert exit_code(base, [Finding("x", "warning", "y", "z")]) == 0
    assert exit_code(base, [Finding("x", "bad", "y", "z")]) == 1
    assert exit_code(replace(base, responses=Responses("nobody")), []) == 3


@pytest.mark.heavy
def test_a_node_that_wants_credentials_is_told_from_one_that_is_not_there() -> None:
    """Without --node, doctor has the administrator's token of this user's node."""
    with lone_node("--read-token", "secret") as node:
        assert doctor(node, "--quiet").code == 0
        without = doctor(node, "--node", node.url)
        assert (without.code, level(without)["bad"]) == (1, {"node"})
        assert "--token" in without.lines[0]["fix"]
        assert "without --node or a URL" in without.lines[0]["fix"], "this user is on the machine already"
        assert doctor(node, "--node", node.url, "--token", "secret", "--quiet").code == 0


def test_a_mac_that_cannot_reach_its_network_is_told_of_the_permission(shown: dict[str, Any]) -> None:
    refused = facts(shown, shown_peer(state="lost", error="No route to host"))
    silent = replace(facts(shown), sent_on=["127.0.0.1", "192.0.2.7"], heard_on=["127.0.0.1"])
    for each in (refused, silent):
        assert of("permission", each) == []
        [(level, fix)] = of("permission", replace(each, permission_needed=True))
        assert level == "warning"
        assert "Local Network" in fix
    assert of("permission", replace(facts(shown, shown_peer()), permission_needed=True)) == []
