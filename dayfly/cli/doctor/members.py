"""The findings on members: whether a notice would come if this machine went down, and whom it would name."""

from collections import Counter
from collections.abc import Iterator, Sequence

from dayfly.cli.doctor.finding import Finding
from dayfly.cli.doctor.node_state import NodeState
from dayfly.cli.peer_words import Peer
from dayfly.cli.reach_words import listed
from node.system import shell_line

_SILENT = "no notice comes if this machine goes down"


def member_findings(node: NodeState, peers: Sequence[Peer], *, watch_meant: bool) -> Iterator[Finding]:
    """Yield the findings on who watches this machine, and on members that share a name.

    `watch_meant`: the node is on this machine, whose settings have `--down-after`.
    """
    if node.down_after_s:
        yield _watched(node, [peer for peer in peers if peer.down_after_s])
    elif watch_meant:
        found = f"{_SILENT}: the settings have --down-after, but the node runs without it"
        yield Finding("watched", "warning", found, "restart the node")
    elif node.member:
        yield Finding("watched", "good", f"{_SILENT}, because --down-after is off")
    names = Counter(peer.name for peer in peers if peer.member)
    if node.member:
        names[node.name] += 1
    for name, count in names.items():
        if count > 1:
            fix = "give each machine a --name of its own"
            if any(peer.departed and peer.name == name for peer in peers):
                fix += f"; if one has replaced the other: dayfly forget {shell_line([name])}"
            yield Finding("name", "warning", f"{count} members are called {name}", fix)


def _watched(node: NodeState, watched: Sequence[Peer]) -> Finding:
    if not node.member:
        why = "it could not become a member"
        fix = (
            "the log has the reason; repair the data directory and restart the node, or make room in a full"
            " cluster with `dayfly forget`"
        )
    elif observers := [peer.name for peer in watched if not peer.departed]:
        found = f"if this machine is missing for {node.down_after_s:.10g} s, a notice comes from"
        return Finding("watched", "good", f"{found} {listed(observers)}")
    elif watched:
        why = "no other watched machine is reached"
        fix = f"start {listed([p.name for p in watched])}"
    else:
        why = "only another watched machine can report it"
        fix = "set --down-after 30s on another machine that stays on, or add one with `dayfly invite`"
    return Finding("watched", "warning", f"{_SILENT}: {why}", fix)
