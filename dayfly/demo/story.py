"""Turn changes of the demo's nodes into events, and suggest commands to try. No I/O."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from enum import Enum
from pathlib import Path

from node.inputs.names import plain
from node.schema.records import ReceivedRecord
from node.system import CURL, KILL, shell_line
from node.version import VERSION
from validator.series import name_in

LOOPBACK = "127.0.0.1"

# Stands for the node's name in events about the whole demo.
DEMO = "demo"

# This also limits a demo to 32 nodes, of 45 MB each.
NAMES = (
    *("amber", "birch", "cedar", "dune", "ember", "fjord", "grove", "heath", "iris", "juniper", "kelp"),
    *("larch", "maple", "nettle", "opal", "pine", "quartz", "reed", "sage", "thistle", "umber", "vale"),
    *("willow", "xenon", "yarrow", "zinnia", "aspen", "basalt", "clover", "drift", "elm", "fern"),
)

_FIRST_POST = '{"id":"a","raw":"hello","signature":"5d41402abc4b2a76b9719d911017c592"}'


class State(Enum):
    STARTING = "starting"
    CATCHING_UP = "catching up"
    UP = "up"
    BY_HAND = "up, by hand"
    # Running but unresponsive, as after SIGSTOP.
    SILENT = "silent"
    DEAD = "dead"
    # A clean exit.
    STOPPED = "stopped"

    @property
    def gone(self) -> bool:
        return self in (State.DEAD, State.STOPPED)

    @property
    def answers(self) -> bool:
        return self in (State.CATCHING_UP, State.UP, State.BY_HAND)


@dataclass(frozen=True, slots=True)
class CatchUp:
    """`caught_up` of `/v1/node`."""

    number: int
    records: int
    took_ms: int
    peers: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class LastRound:
    """A node's latest round of anti-entropy. `age_s` is its age when the node reported it."""

    age_s: int
    peers: int
    differing: int


@dataclass(frozen=True, slots=True)
class NodeSnapshot:
    """The state of one node of the demo. None means unknown.

    Attributes:
        command: the shell command that restarts the node.
        reason: how its last process ended; empty while it runs.
        members: the cluster size that it sees, itself included.
        watches: how many other nodes it would miss.
    """

    name: str
    http_port: int
    pid: int | None
    state: State
    command: str
    reason: str = ""
    peers: int | None = None
    members: int = 0
    records: int | None = None
    in_sync: bool | None = None
    watches: int = 0
    caught_up: CatchUp | None = None
    last_round: LastRound | None = None

    @property
    def url(self) -> str:
        return f"http://{LOOPBACK}:{self.http_port}"

    @property
    def reached(self) -> int | None:
        """How many other nodes it reaches, directly or through others."""
        return None if self.peers is None else max(self.peers, self.members - 1)

    def others(self, started: int) -> int:
        """Return the expected number of other nodes. The user may have added to the `started` ones."""
        return max(started, self.members) - 1


@dataclass(frozen=True, slots=True)
class Event:
    """`text` is for people; `fields` say the same for programs."""

    node: str
    event: str
    text: str
    fields: dict[str, object] = field(default_factory=dict[str, object])


@dataclass(frozen=True, slots=True)
class DemoSettings:
    """Settings common to all nodes.

    Attributes:
        ttl: as the user wrote it.
        links: `open`, or `encrypted` and the key's fingerprint.
        taken: HTTP ports that were skipped because they are in use.
        down_after: empty if the nodes do not watch each other.
        further: the arguments of `dayfly up` for one more node.
        takes_md5: whether a post's signature is its MD5. Any other needs a key, so no example can show it.
        has_other_node: whether a command without `--node` may go to another node, as after a login.
    """

    count: int
    ttl: str
    cluster: str
    command: tuple[str, ...]
    logs: Path
    links: str = "open"
    taken: tuple[int, ...] = ()
    down_after: str = ""
    further: tuple[str, ...] = ()
    takes_md5: bool = True
    has_other_node: bool = False

    @property
    def headline(self) -> str:
        nodes = "1 node" if self.count == 1 else f"{self.count} nodes"
        return f"dayfly {VERSION}: {nodes} on this machine, records live {self.ttl}"

    @property
    def watching(self) -> str:
        return self.down_after and f"if a node is missing for {self.down_after}, the others post a notice"

    def opening(self) -> list[Event]:
        fields: dict[str, object] = {
            "version": VERSION,
            "nodes": self.count,
            "cluster": self.cluster,
            "ttl": self.ttl,
            "links": self.links,
            "logs": str(self.logs),
            "down_after": self.down_after or "off",
        }
        logs = f"logs are in {self.logs} until the demo ends"
        text = f"{self.headline}; Ctrl-C stops all\n{logs}\nlinks are {self.links}\n{self.watching}".rstrip()
        skipped = [
            Event(DEMO, "skipped", f"port {port} is in use, so the demo uses another port", {"port": port})
            for port in self.taken
        ]
        return [Event(DEMO, "start", text, fields), *skipped]

    @property
    def adding(self) -> list[str]:
        """The command that adds a node."""
        return [*self.command, "up", *self.further]

    def examples(self, nodes: Sequence[NodeSnapshot]) -> list[list[str]]:
        """Return commands for the user to try: post to the first node, and read from the last node."""
        first = nodes[0]
        post = [CURL, f"{first.url}/postNewData", "-d", _FIRST_POST]
        if not self.takes_md5:
            post = [CURL, f"{first.url}/v1/records", "-d", "hello"]
        by_command = [*self.command, "post", "hello"]
        if first.http_port != 8080 or self.has_other_node:
            by_command += ["--node", first.url]
        return [post, [CURL, "-X", "POST", f"{nodes[-1].url}/listAllRecentData"], by_command]

    def tries(self, nodes: Sequence[NodeSnapshot]) -> list[str]:
        """Return the examples as lines for a shell."""
        return [shell_line(words) for words in self.examples(nodes)]


class Story:
    """Diffs successive snapshots into events. Notices from before `started_ms` belong to an earlier demo."""

    def __init__(self, plan: DemoSettings, started_ms: int = 0) -> None:
        self._plan = plan
        self._started_ms = started_ms
        self._notices: set[str] = set()
        self._states: dict[str, State] = {}
        self._statuses: dict[str, tuple[object, ...]] = {}
        self._catch_ups: dict[str, CatchUp | None] = {}
        self.all_ready = False

    def update(self, nodes: Sequence[NodeSnapshot]) -> list[Event]:
        events: list[Event] = []
        for node in nodes:
            events += self._change(self._states.get(node.name, State.STARTING), node)
            if node.state.answers:
                events += self._status(node) + self._catch_up(node)
            self._states[node.name] = node.state
        if not self.all_ready and all(self._complete(node) for node in nodes):
            self.all_ready = True
            events += self._ready(nodes)
        return events

    def notices(self, records: Sequence[ReceivedRecord]) -> list[Event]:
        events: list[Event] = []
        for record in records:
            series = name_in(record.id, record.attributes.get("series", ""))
            tags = record.attributes.get("tags", "")
            if record.time_stamp >= self._started_ms and record.id not in self._notices:
                self._notices.add(record.id)
                fields: dict[str, object] = {"series": series, "raw": record.raw, "tags": tags}
                events.append(Event(DEMO, "notice", plain(f"notice under {series}: {record.raw}"), fields))
        return events

    def _complete(self, node: NodeSnapshot) -> bool:
        ready = node.state in (State.UP, State.BY_HAND)
        others = self._plan.count - 1
        watches_all = not self._plan.down_after or node.watches >= others
        return ready and watches_all and node.peers is not None and node.peers >= others

    def _change(self, old: State, node: NodeSnapshot) -> list[Event]:
        if old is node.state or (old.answers and node.state in (State.UP, State.CATCHING_UP)):
            return []
        if not node.state.answers:
            self._statuses.pop(node.name, None)
        fields: dict[str, object] = {"http": node.url, "pid": node.pid, "command": node.command}
        match node.state:
            case State.DEAD | State.STOPPED:
                died = node.state is State.DEAD and old is not State.BY_HAND
                ended = f"died ({node.reason})" if died else "stopped"
                text = f"{ended}; to start it again: {node.command}"
                return [Event(node.name, "down", text, {"reason": node.reason, "command": node.command})]
            case State.SILENT:
                return [Event(node.name, "silent", f"does not answer (pid {node.pid})", {"pid": node.pid})]
            case State.STARTING:
                return [
                    Event(node.name, "starting", f"is starting again (pid {node.pid})", {"pid": node.pid})
                ]
            case State.BY_HAND:
                return [Event(node.name, "up", f"is up at {node.url}, started by hand", fields)]
            case _:
                return [Event(node.name, "up", f"is up at {node.url} (pid {node.pid})", fields)]

    def _status(self, node: NodeSnapshot) -> list[Event]:
        ready = node.state is not State.CATCHING_UP
        status = (node.reached, node.peers, node.records, node.in_sync, ready)
        if self._statuses.get(node.name) == status:
            return []
        self._statuses[node.name] = status
        others = node.others(self._plan.count)
        sync = "in sync" if node.in_sync else "not in sync yet"
        linked = "" if node.peers == node.reached else f" ({node.peers} directly)"
        text = f"sees {node.reached} of {others} other nodes{linked}, has {_records(node.records)}, {sync}"
        fields: dict[str, object] = {
            "peers": node.peers,
            "of": others,
            "records": node.records,
            "in_sync": node.in_sync,
            "ready": ready,
        }
        return [Event(node.name, "status", text if ready else f"{text}, not ready yet", fields)]

    def _catch_up(self, node: NodeSnapshot) -> list[Event]:
        told = self._catch_ups.get(node.name)
        done = self._catch_ups[node.name] = node.caught_up
        if done is None or done == told:
            return []
        took = f"{done.took_ms} ms" if done.took_ms < 1000 else f"{done.took_ms / 1000:.1f} s"
        text = f"caught up: fetched {_records(done.records)} from {', '.join(done.peers)} in {took}"
        return [Event(node.name, "caught-up", plain(text), asdict(done))]

    def _ready(self, nodes: Sequence[NodeSnapshot]) -> list[Event]:
        tries = self._plan.tries(nodes)
        add = shell_line(self._plan.adding)
        page = f"{nodes[0].url}/"
        start = f"all {len(nodes)} nodes are ready. Try:" if len(nodes) > 1 else "the node is ready. Try:"
        text = "\n  ".join([start, f"open {page} in a browser", *tries])
        text += f"\nto add a node:\n  {add}"
        events = [Event(DEMO, "ready", text, {"try": tries, "add": add, "dashboard": page})]
        for node in nodes:
            kill = f"{KILL} {node.pid}"
            text = f"to kill it: {kill}   to start it again: {node.command}"
            events.append(Event(node.name, "hint", text, {"kill": kill, "command": node.command}))
        return events


def _records(count: int | None) -> str:
    return "1 record" if count == 1 else f"{count} records"
