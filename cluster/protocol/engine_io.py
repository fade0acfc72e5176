"""The inputs of `Engine`, and the effects that its driver carries out."""

from collections.abc import Mapping, Sequence
from math import inf
from typing import Any

from msgspec import Struct

from cluster.protocol.messages import Hello, Message
from cluster.protocol.replica import Admitted
from cluster.protocol.table_messages import RegistryPoll, TokenPoll


class Now(Struct, frozen=True, gc=False):
    """Both clocks: `s` is monotonic, for timers; `wall_ms` is Unix time, for the age of records."""

    s: float
    wall_ms: int


def earliest(*times_s: float | None) -> float | None:
    first_s = None
    for time_s in times_s:  # this runs for every record, and `min` with a filter is much slower
        if time_s is not None and (first_s is None or time_s < first_s):
            first_s = time_s
    return first_s


# --- inputs: what has happened --------------------------------------------------------------------------


class LinkUp(Struct, frozen=True):
    """A handshake has succeeded. `hello` is the peer's, and `address` is where it accepts links."""

    hello: Hello
    ours: Hello
    address: str
    dialled: bool
    rtt_s: float = 0.0  # how long the answer to our `Hello` took
    kernel_rtt_s: float = inf  # the least round trip of the connection's packets, if the kernel tells it


# The reason of a `LinkDown` if another link to the same peer takes over. That does not count as a drop.
LINK_REPLACED = "replaced"


class LinkDown(Struct, frozen=True):
    peer: bytes
    reason: str
    stopped: bool = False  # whether the peer said that it is shutting down
    silent: bool = False  # whether the link ended without a `Bye`, so that the peer may be dead


class MessageReceived(Struct, frozen=True):
    """Any message without records."""

    peer: bytes
    # None if only a part of a message has arrived; that still shows that the peer is alive.
    message: Message | None


class RecordsReceived(Struct, frozen=True):
    """Records from a peer, after admission."""

    peer: bytes
    admitted: Admitted  # the outcome
    origin: bytes = b""  # empty if we requested them
    of_page: bool = False  # whether they came in a `Page`
    last: bytes | None = None  # the key after which the next page begins, if it is time to ask for that page
    more: bool = False  # whether the peer has more records after this page
    mesh: int = 0  # see `Push.mesh`
    stamp_ms: int = 0  # the time stamp of the last record, if they came in a `Push`
    is_urgent: bool = False  # whether that record overtakes ordinary ones


class RecordsPosted(Struct, frozen=True):
    """Local posts: `digests` are to be pushed and `large` announced; `lost` were retracted."""

    digests: Sequence[bytes]
    large: Sequence[bytes] = ()
    lost: Sequence[bytes] = ()


class OutboxFull(Struct, frozen=True):
    """A push did not fit into the peer's outbox."""

    peer: bytes
    digests: Sequence[bytes]
    origin: bytes
    is_urgent: bool = False


class BeaconReceived(Struct, frozen=True):
    """A beacon has arrived. It is untrusted: anybody on the network can send one."""

    node_id: bytes
    address: str


class NameResolved(Struct, frozen=True):
    """The result of `ResolveName`. On failure `addresses` is empty and `reason` says why."""

    join: str
    addresses: Sequence[str]
    reason: str = ""


class DialFailed(Struct, frozen=True):
    """This node tried to connect to `address`, but no link came up.

    Attributes:
        node_id: the node at that address, if there is already a link to it.
        is_self: whether the address is this node's own.
        refused: whether a node answered, but one of the two refused the other.
        port_closed: whether the machine answered that no program listens there.
        is_clock_in_doubt: the refusal is about the clocks, and the other node may be starting too.
    """

    address: str
    reason: str
    node_id: bytes | None = None
    is_self: bool = False
    refused: bool = False
    port_closed: bool = False
    is_clock_in_doubt: bool = False


class WaitStarted(Struct, frozen=True):
    """A client waits for a quorum. `number` identifies the wait until `WaitEnded`."""

    number: int
    digests: Sequence[bytes]
    timeout_s: float
    # If only the nodes that keep files count: those that are already known to keep none.
    without_files: Sequence[bytes] | None = None


class FileChanged(Struct, frozen=True):
    """Our copies of these files have become complete, or are no longer so."""

    contents: Sequence[bytes]


class WaitEnded(Struct, frozen=True):
    number: int


class Forget(Struct, frozen=True):
    """A user wants all nodes to stop showing a departed node. `key` is its name, address or id."""

    key: str


class Probe(Struct, frozen=True):
    """Ping some peers now, and compare all records with some. The results show in `Engine.contacts`.

    The pings compare all records that are stamped before `until_ms`, even those that may still be in flight.
    """

    ping: Sequence[bytes]
    compare: Sequence[bytes]
    until_ms: int = 0


class Stopping(Struct, frozen=True):
    """This node is about to stop."""


class Tick(Struct, frozen=True):
    """`Engine.deadline_s` has come, `late_s` ago."""

    late_s: float = 0.0


# Here and in the effects, `table` is `TOKENS_FEATURE` or `REGISTRY_FEATURE`, and decides the type of entries.


class ChangeTable(Struct, frozen=True):
    """This node writes entries."""

    table: str
    entries: Sequence[Any]


class PollTable(Struct, frozen=True):
    """Ask all nodes whether they hold some entries. The results show in `Polls.answers`."""

    table: str
    poll: TokenPoll | RegistryPoll


class TableSaved(Struct, frozen=True):
    """The result of `SaveTable`, for this `Table.version`."""

    table: str
    version: int
    ok: bool


TableInput = ChangeTable | PollTable | TableSaved

Input = (
    LinkUp
    | LinkDown
    | MessageReceived
    | RecordsReceived
    | RecordsPosted
    | OutboxFull
    | BeaconReceived
    | NameResolved
    | DialFailed
    | WaitStarted
    | WaitEnded
    | FileChanged
    | Forget
    | Probe
    | Stopping
    | Tick
    | TableInput
)

# --- effects: what to do --------------------------------------------------------------------------------


class Send(Struct, frozen=True):
    """Send a control message. It overtakes queued records."""

    peer: bytes
    message: Message


class PushRecords(Struct, frozen=True):
    peers: Sequence[bytes]
    digests: Sequence[bytes]
    origin: bytes
    mesh: int = 0  # see `Push.mesh`


class SendRecords(Struct, frozen=True):
    """Answer a `Want`, as fast as the peer reads."""

    peer: bytes
    digests: Sequence[bytes]


class SendPage(Struct, frozen=True):
    """Answer a `Fetch`."""

    peer: bytes
    after: bytes
    ahead: int = 0


class DialPeer(Struct, frozen=True):
    address: str
    is_hint: bool = False  # whether only beacons have named the address


class ResolveName(Struct, frozen=True):
    join: str


class CloseLink(Struct, frozen=True):
    peer: bytes  # the engine does not get the input `LinkDown` for this link
    code: str
    reason: str


class SendBeacon(Struct, frozen=True):
    """Multicast one beacon on every interface."""


class NotifyWaiter(Struct, frozen=True):
    """The counts of this wait may have changed."""

    number: int


class ReportReady(Struct, frozen=True):
    """This node is now ready to serve clients.

    Attributes:
        join_silence: the error for each `--join` address, if none of them has answered. Otherwise empty.
        unfinished: the peers that this node could not catch up with, by name, each with the reason.
    """

    join_silence: Mapping[str, str]
    unfinished: Mapping[str, str] = {}


class SendEntries(Struct, frozen=True):
    """Send entries in their wire form, even none, as fast as the peer reads and before any further record."""

    peer: bytes
    table: str
    entries: Sequence[Any]


class SaveTable(Struct, frozen=True):
    """Save the table, if there is a disk and it has an older version."""

    table: str


class TableChanged(Struct, frozen=True):
    """`entries` are new in the table, in place of `replaced`. Without any, a poll has a new answer, or a
    member has come or gone.
    """

    table: str
    entries: Sequence[Any] = ()
    replaced: Sequence[Any] = ()


Effect = (
    Send
    | PushRecords
    | SendRecords
    | SendPage
    | DialPeer
    | ResolveName
    | CloseLink
    | SendBeacon
    | NotifyWaiter
    | ReportReady
    | SendEntries
    | SaveTable
    | TableChanged
)
