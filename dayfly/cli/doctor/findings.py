"""Turn the facts that `doctor.py` gathers into findings, each with a level and a fix."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from math import inf

from cluster.address import is_ip, is_loopback, parse_address
from dayfly.cli.doctor.access import access_findings
from dayfly.cli.doctor.certificate import certificate_findings
from dayfly.cli.doctor.contents import content_findings
from dayfly.cli.doctor.finding import Finding, Level
from dayfly.cli.doctor.members import member_findings
from dayfly.cli.doctor.node_state import NodeState
from dayfly.cli.peer_words import Peer, other_releases, undialable
from dayfly.cli.reach_words import ISOLATED, listed
from dayfly.cli.service.starting import STARTING
from node.apps.alerts.members.monitor import STOPPED_FACTOR
from node.apps.alerts.status.clocks import CLOCK_RISK
from node.http_client.advice import RESET_ADVICE, START_ADVICE, TIMEOUT_ADVICE
from node.process.terminal import EXIT_UNREACHABLE
from node.schema.backlog import BEHIND_FIX, describe_backlog
from node.system import shell_line

# Doctor warns if a peer's clock differs from the node's by more than this. At 60 s, nodes refuse to link.
CLOCK_WARN_MS = 5_000

# The limits for event loop lag. People notice a lag of `LAG_WARN_MS`, and after 4 s peers suspect the node.
LAG_WARN_MS, LAG_BAD_MS = 250.0, 2_000.0

# A node should have caught up within this time. On a LAN, even a million records take less.
CATCH_UP_MS = 60_000

# Doctor warns if one link has ended this often in the last ten minutes.
DROPS_WARN = 3

_SET_CLOCK = "correct the clock of the machine that has the wrong time, for example with NTP"
_SAME_KEY = "start both nodes with the same --key-file"
# The advice for each code with which a peer can refuse a link.
FIXES = {
    "cluster": "start both nodes with the same --cluster, or remove the --join that connects them",
    "rules": "start all nodes with the same ttl, validator, unsigned and keys in validator_key_file",
    "clock": f"{_SET_CLOCK}; {CLOCK_RISK}",
    "certificate": f"{_SET_CLOCK}; {CLOCK_RISK}",
    "version": "install the same version of dayfly on both machines",
    "key": f"{_SAME_KEY}, unless one was removed; after `dayfly rekey`, see `dayfly invite --rekey`",
    "open": _SAME_KEY,
    "encrypted": _SAME_KEY,
    "lan-only": "give all nodes a cluster key, or on the node that refuses, name the other in --join",
}

_LOG_IN = (
    "give a --token that may read everything, or run doctor on the node's machine as its user,"
    " without --node or a URL"
)
# The advice for each error code with which the node can refuse doctor's requests.
REFUSAL_FIXES = {
    "auth-required": _LOG_IN,
    "forbidden": _LOG_IN,
    "bad-host": "use an IP address or localhost, or start the node with this name in --http-host",
    "lan-only": "run doctor in the node's network, or close the cluster with a key",
}


@dataclass(frozen=True, slots=True)
class Probe:
    """`error` is empty if the address passed."""

    address: str
    error: str = ""


_MTU_FIX = "if the path drops large packets, lower the MTU (try 1280) or clamp the MSS on the router or VPN"

_SILENCE_FIXES = {
    START_ADVICE: "start a node with `dayfly up`, or give its address with --http",
    TIMEOUT_ADVICE: "check the network and the load of its machine; if the node is frozen, restart it",
    RESET_ADVICE: "try again, because it may have restarted, or read the node's log",
}


@dataclass(frozen=True, slots=True)
class Responses:
    """What the node's HTTP API returned.

    Attributes:
        error: why there is no `node`.
        node: `/v1/node`.
        peers, other_clusters, optional_joins, unknown_callers, heard_in_vain: from `/v1/peers`. The last maps
            addresses from beacons to their dial errors.
        health, ready: the status of `/healthz` and `/readyz`.
        refused: the error code, if the node refused the request.
        advice: what other commands would advise, if no node answers.
    """

    error: str
    node: NodeState | None = None
    peers: list[Peer] = field(default_factory=list[Peer])
    health: int = 200
    ready: int = 200
    refused: str = ""
    advice: str = ""
    other_clusters: list[str] = field(default_factory=list[str])
    heard_in_vain: dict[str, str] = field(default_factory=dict[str, str])
    optional_joins: list[str] = field(default_factory=list[str])
    unknown_callers: list[str] = field(default_factory=list[str])


@dataclass(frozen=True, slots=True)
class Facts:
    """Everything that the findings are computed from.

    Attributes:
        version: the locally installed version.
        open_meant: `--open` was given.
        watch_meant: the settings are those of this node, and have `--down-after`.
        settings: `--cluster` and `--ttl`, if they were given to `dayfly doctor`.
        start_refusal: why `dayfly up` would not start this node without a key; further lines have the fix.
        group: the multicast group; empty if multicast is off.
        sent_on, heard_on: interfaces on which the test beacon was sent, and came back.
        joins: a dial of each address of each `--join`.
        own: dials of the node's peer port.
        free: binds of the ports that a new node would use.
        permission_needed: the node is on a Mac, which can keep a program off the local network.
        certificate: what the node shows, as DER; empty if the handshake failed, and None without HTTPS.
        addresses: the IP addresses at which clients reach the node.
        is_starting: no node answers, but this user's service is reading its journal.
    """

    url: str
    responses: Responses
    version: str
    open_meant: bool
    settings: dict[str, str] = field(default_factory=dict[str, str])
    key_error: str = ""
    start_refusal: str = ""
    group: str = ""
    sent_on: list[str] = field(default_factory=list[str])
    heard_on: list[str] = field(default_factory=list[str])
    joins: dict[str, list[Probe]] = field(default_factory=dict[str, list[Probe]])
    own: list[Probe] = field(default_factory=list[Probe])
    free: list[Probe] = field(default_factory=list[Probe])
    lan: bool = False
    permission_needed: bool = False
    certificate: bytes | None = None
    addresses: list[str] = field(default_factory=list[str])
    watch_meant: bool = False
    is_starting: bool = False


def findings(facts: Facts) -> Iterator[Finding]:
    node = facts.responses.node
    if facts.responses.refused:
        fix = REFUSAL_FIXES.get(facts.responses.refused, "try again in a moment, or read the node's log")
        yield Finding("node", "bad", f"{facts.url}: {facts.responses.error}", fix)
    elif facts.is_starting:
        yield Finding("node", "bad", STARTING, "wait for that with: dayfly service start")
    elif node is None:
        fix = _SILENCE_FIXES.get(facts.responses.advice, "check the address, or give another with --http")
        yield Finding("node", "bad", facts.responses.error, fix)
        yield from _free_ports(facts)
    else:
        yield from _node(facts, node)
        yield from _own_ports(facts)
    if facts.key_error:
        fix = "give the whole path of the existing key; for a new cluster: dayfly keygen -o FILE"
        yield Finding("key", "bad", facts.key_error, fix)
    yield from _start(facts, node)
    yield from _multicast(facts, node)
    yield from _joins(facts)
    yield from _permission(facts)
    if node is not None:
        yield from _peers(facts, node)
        yield from member_findings(node, facts.responses.peers, watch_meant=facts.watch_meant)
        yield from _other_clusters(facts)
        yield from _clocks(facts)
        yield _links(facts, node)
        yield from access_findings(node, facts.responses.peers, facts.url, open_meant=facts.open_meant)
        if facts.certificate is not None:
            yield from certificate_findings(facts.certificate, facts.addresses, node.wall_ms)
        yield from content_findings(node)
        yield _lag(node)


def exit_code(facts: Facts, found: list[Finding]) -> int:
    if facts.responses.node is None and not facts.responses.refused:
        return EXIT_UNREACHABLE
    return int(any(finding.level == "bad" for finding in found))


def _node(facts: Facts, node: NodeState) -> Iterator[Finding]:
    yield Finding("node", "good", f"{node.name} in cluster {node.cluster!r} answers at {facts.url}")
    if node.version != facts.version:
        found = f"the node runs version {node.version}, but version {facts.version} is installed"
        yield Finding("version", "warning", found, "restart the node")
    if found := other_releases(facts.responses.peers, node.version):
        fix = "upgrade the older nodes; only neighbouring releases are sure to work together"
        yield Finding("version", "warning", found, fix)
    its_settings = {"cluster": node.cluster, "ttl": f"{node.limits.ttl_ms} ms"}
    for name, here in facts.settings.items():
        if here != its_settings[name]:
            found = f"the node runs with --{name} {its_settings[name]}, but doctor was started with {here}"
            yield Finding("settings", "warning", found, "run doctor with the same settings as the node")
    if facts.responses.health != 200:
        yield Finding("health", "bad", f"/healthz answers {facts.responses.health}", "read the node's log")
    yield from _readiness(facts.responses, node)


def _readiness(responses: Responses, node: NodeState) -> Iterator[Finding]:
    backlog = describe_backlog(node.records + node.withdrawals, responses.peers)
    is_ready = responses.ready == 200
    is_late = not is_ready and node.wall_ms - node.started_at > CATCH_UP_MS
    level: Level = "bad" if is_late else "warning"
    if gaps := node.gaps:
        found = "records may be missing: " + "; ".join(f"{name}: {why}" for name, why in gaps.items())
        if backlog:
            found = f"the node is {backlog}; {found}"
        yield Finding("ready", "warning", found, "stop no other node until `dayfly peers` shows them in sync")
    elif backlog:
        yield Finding("ready", level, f"the node is {backlog}", BEHIND_FIX)
    elif is_ready:
        yield Finding("ready", "good", "the node has caught up with its cluster")
    else:
        fix = "connect the node to another node; see the peers below" if is_late else "wait a moment"
        yield Finding("ready", level, "the node has not caught up with its cluster yet", fix)


def _free_ports(facts: Facts) -> Iterator[Finding]:
    fix = "stop the program that uses this port, or choose another port"
    for address, error in ((port.address, port.error) for port in facts.free):
        bad = Finding("port", "bad", f"a node cannot use {address}: {error}", fix)
        yield bad if error else Finding("port", "good", f"{address} is free")


def _start(facts: Facts, node: NodeState | None) -> Iterator[Finding]:
    if not facts.start_refusal:
        return
    cause, _, fix = facts.start_refusal.partition("\n")
    found, fix = f"`dayfly up` would not start: {cause}", " ".join(fix.split())
    if facts.free:
        yield Finding("key", "bad", found, fix)
    # A node of this release has passed the rule, so it has a flag or a variable that doctor lacks.
    elif node is not None and node.links == "open" and node.version != facts.version:
        yield Finding("key", "warning", found, fix)


def _own_ports(facts: Facts) -> Iterator[Finding]:
    fix = "allow this port in the firewall, or choose another with --peer"
    for address, error in ((port.address, port.error) for port in facts.own):
        bad = Finding("peer port", "bad", f"{address} does not answer: {error}", fix)
        yield bad if error else Finding("peer port", "good", f"{address} answers")


def _multicast(facts: Facts, node: NodeState | None) -> Iterator[Finding]:
    if not facts.group:
        yield Finding("multicast", "good", "multicast is off: nodes find each other only by --join")
        return
    silent = [interface for interface in facts.sent_on if interface not in facts.heard_on]
    fix = f"allow UDP to {facts.group} in the firewall, or name another node with --join"
    if not facts.sent_on:
        yield Finding(
            "multicast", "warning", f"no network interface can send multicast to {facts.group}", fix
        )
    elif silent:
        found = f"multicast to {facts.group} does not work on {', '.join(silent)}"
        yield Finding("multicast", "warning", found, fix)
    elif facts.lan and all(map(is_loopback, facts.sent_on)):
        found = "multicast reaches only loopback: no other interface has an IPv4 address"
        if any(not is_loopback(peer.address) for peer in _linked(facts.responses)):
            yield Finding("multicast", "good", f"{found}; other machines are linked without it")
        else:
            fix = "connect to a network with IPv4, or name another node with --join"
            yield Finding("multicast", "warning", found, fix)
        return
    elif facts.lan and node is not None and not _knows_of_another_machine(facts.responses, node):
        on = ", ".join(facts.heard_on)
        found = f"no other machine is heard on {on}: none runs a node, or the network drops multicast"
        yield Finding("multicast", "warning", found, "if another node runs, name it with --join HOST:PORT")
    elif facts.lan:  # The test beacon came back through the kernel, so it says nothing about the network.
        found = f"this machine lets multicast pass on {', '.join(facts.heard_on)}; the network is not tested"
        yield Finding("multicast", "good", found)
    else:
        yield Finding("multicast", "good", f"multicast works on {', '.join(facts.heard_on)}")
    if node is not None and node.announced_on:
        found = f"this node announces itself on {', '.join(node.announced_on)}, at {node.peer}"
        yield Finding("announced", "good", found)
    elif node is not None:
        yield Finding("announced", "warning", "other nodes cannot find this one by multicast", fix)


def _knows_of_another_machine(responses: Responses, node: NodeState) -> bool:
    """Return whether the node is linked with, has refused or hears a node that is not on its machine."""
    addresses = [peer.address for peer in responses.peers if peer.code or not peer.departed]
    addresses += [*responses.heard_in_vain, *responses.other_clusters]
    # A refused caller has no port, and a node that is reached through others has no address.
    hosts = [each if is_ip(each) else parse_address(each)[0] for each in addresses if each]
    return any(not is_loopback(host) and host not in node.announced_on for host in hosts)


def _joins(facts: Facts) -> Iterator[Finding]:
    alone: Level = "warning" if _linked(facts.responses) else "bad"
    stopped = {p.address: p.name for p in facts.responses.peers if p.state == "stopped"}
    for join, probes in facts.joins.items():
        if answered := [probe.address for probe in probes if not probe.error]:
            yield Finding("join", "good", f"{join} answers at {', '.join(answered)}")
            continue
        if join in facts.responses.optional_joins:  # a member that is off has a finding of its own
            yield Finding("join", "good", f"{join} does not answer, and the node no longer waits for it")
            continue
        names = [stopped[probe.address] for probe in probes if probe.address in stopped]
        if names and _linked(facts.responses):
            yield Finding("join", "good", f"{join} is {names[0]}, which was stopped")
            continue
        tried = ", ".join(f"{probe.address}: {probe.error}" for probe in probes)
        fix = "check the name and the port, and start a node there; --join needs its --peer port, not --http"
        yield Finding("join", alone, f"{join} does not answer ({tried})", fix)


def _permission(facts: Facts) -> Iterator[Finding]:
    """Look for signs that macOS keeps Dayfly off the local network.

    The node's dial errors count as well as doctor's, because doctor's terminal may have the permission while
    the node's LaunchAgent lacks it.
    """
    errors = [probe.error for probes in (facts.own, *facts.joins.values()) for probe in probes]
    errors += [*facts.responses.heard_in_vain.values(), *(peer.error for peer in facts.responses.peers)]
    is_silent = any(on not in facts.heard_on and not is_loopback(on) for on in facts.sent_on)
    if facts.permission_needed and (is_silent or any("No route to host" in error for error in errors)):
        found = 'macOS may be keeping Dayfly off the network, for lack of the permission "Local Network"'
        fix = (
            "in System Settings > Privacy & Security > Local Network, allow Python or the terminal that"
            " starts the node; then restart the node"
        )
        yield Finding("permission", "warning", found, fix)


def _peers(facts: Facts, node: NodeState) -> Iterator[Finding]:
    known = facts.responses.peers
    linked = _linked(facts.responses)
    fault: Level = "warning" if linked else "bad"
    connecting = {probe.address for probes in facts.joins.values() for probe in probes if not probe.error}
    if linked:
        yield Finding("peers", "good", _reached([p.name for p in linked], known))
    elif node.isolated:
        fix = "check this machine's network, and start the other nodes; until then, posts stay on this node"
        yield Finding("peers", "bad", ISOLATED, fix)
    else:
        yield Finding("peers", "good", "no other node is connected")
    for peer in known:
        if peer.state == "stopped" and (peer.left_s or 0) > STOPPED_FACTOR * (peer.down_after_s or inf):
            fix = f"start it; if it is gone for good: dayfly forget {shell_line([peer.name])}"
            yield Finding("peer", "bad", peer.departure, fix)
        elif peer.state == "stopped":
            yield Finding("peer", "good", peer.departure)
        elif not peer.name and peer.address in facts.responses.unknown_callers:
            fix = (
                "a removed machine or a stranger needs nothing; give a node of yours the same --key-file,"
                " or after `dayfly rekey` a line from `dayfly invite --rekey`"
            )
            found = f"an unknown node at {peer.address} was refused, because it has another cluster key"
            yield Finding("key", "warning", found, fix)
        elif peer.state == "lost" and peer.code:
            yield Finding(
                peer.code, "bad", peer.departure, FIXES.get(peer.code, "read the logs of both nodes")
            )
        elif peer.state == "lost" and peer.name:
            name = shell_line([peer.name])
            fix = f"start it, or check its network; if it is gone for good: dayfly forget {name}"
            level = fault
            if peer.down_after_s:
                level = "bad"
            elif peer.member:
                level = "warning"
            yield Finding("peer", level, peer.departure, fix)
        elif peer.state == "lost" and peer.address in connecting:
            yield Finding(
                "peer", fault, peer.departure, f"restart the node there if it is frozen; {_MTU_FIX}"
            )
        elif peer.state == "lost":
            yield Finding(
                "peer", fault, peer.departure, "start the node there, or allow this port in its firewall"
            )
        # Only a mesh keeps its links. A larger cluster replaces them on purpose, so drops are normal there.
        if peer.drops >= DROPS_WARN and peer.state != "stopped" and node.tier == "mesh":
            found = f"the link to {peer.name} has ended {peer.drops} times in the last 10 minutes"
            fix = f"the log has each reason; the network may be interrupted or overloaded; {_MTU_FIX}"
            yield Finding("link", "warning", found, fix)
    if heard := facts.responses.heard_in_vain:
        port = node.peer.rpartition(":")[2]
        fix = f"allow TCP to these ports on their machines, or to port {port} on this one"
        yield Finding("firewall", fault, undialable(heard), fix)


def _reached(linked: list[str], known: list[Peer]) -> str:
    behind: dict[str, list[str]] = {}
    for peer in known:
        if peer.state == "member":
            behind.setdefault(peer.via or "other nodes", []).append(peer.name)
    far = (f"{len(names)} through {via}: {listed(names)}" for via, names in behind.items())
    return "; ".join([f"{len(linked)} connected: {listed(linked)}", *far])


def _other_clusters(facts: Facts) -> Iterator[Finding]:
    others = ", ".join(facts.responses.other_clusters)
    if not others:
        return
    found = f"there are nodes with another cluster key or name: {others}"
    # Two clusters can share a network on purpose. A node that is alone was probably meant to join.
    if _linked(facts.responses):
        yield Finding("others", "good", found)
    else:
        fix = "to connect them, start all nodes with the same --key-file and the same --cluster"
        yield Finding("others", "warning", found, fix)


def _clocks(facts: Facts) -> Iterator[Finding]:
    offsets = [(p.name, p.offset_ms) for p in _linked(facts.responses) if p.offset_ms is not None]
    far = [(name, ms) for name, ms in offsets if abs(ms) > CLOCK_WARN_MS]
    for name, ms in far:
        side = "ahead of" if ms > 0 else "behind"
        found = f"the clock of {name} is {abs(ms) / 1000:.1f} s {side} ours; at 60 s the nodes disconnect"
        yield Finding("clock", "warning", found, _SET_CLOCK)
    if offsets and not far:
        most = max(abs(ms) for _, ms in offsets)
        yield Finding("clock", "good", f"the clocks of all connected nodes are within {most} ms of ours")


def _links(facts: Facts, node: NodeState) -> Finding:
    if node.links != "open":
        return Finding("links", "good", node.links)
    if all(is_loopback(on) for on in [*node.announced_on, node.peer]):
        return Finding("links", "good", "open, but only programs on this machine can connect")
    if facts.open_meant:
        return Finding("links", "good", "open, as --open allows")
    found = "the cluster is open: anybody who can reach the peer port can read and post"
    fix = "create a key with `dayfly keygen` and start every node with --key-file, or allow this with --open"
    if "protected" in (node.access.reading, node.access.writing):
        return Finding("links", "bad", f"{found}, without a token", fix)
    return Finding("links", "warning", found, fix)


def _lag(node: NodeState) -> Finding:
    recent_ms = node.loop_lag.recent_ms
    found = f"in the last 20 s, the node needed at most {recent_ms:.0f} ms to react"
    if recent_ms < LAG_WARN_MS:
        return Finding("loop lag", "good", found)
    fix = "give the node more CPU time, or post fewer records to this node"
    return Finding("loop lag", "bad" if recent_ms >= LAG_BAD_MS else "warning", found, fix)


def _linked(responses: Responses) -> list[Peer]:
    return [peer for peer in responses.peers if peer.state in ("up", "suspect")]
