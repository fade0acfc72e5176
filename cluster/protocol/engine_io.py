"""Define what the engine is told (inputs), and what it answers (effects).

The engine makes all decisions of a node in its cluster. `cluster/service.py` tells it what has happened and
carries out the effects.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from cluster.protocol.desk import Admitted
from cluster.protocol.messages import Hello, Message


class Now(NamedTuple):
    """The present time by two clocks.

    Attributes:
        s: monotonic seconds, for timers.
        wall_ms: Unix time in milliseconds, for the age of records.
    """

    s: float
    wall_ms: int


# --- inputs: what has happened --------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class LinkUp:
    """There is a new link to a peer, and both nodes have accepted each other.

    Attributes:
        hello: the message in which the peer introduced itself.
        ours: the message in which this node introduced itself.
        address: where the peer accepts connections, as `host:port`.
        dialled: whether this node opened the connection.
    """

    hello: Hello
    ours: Hello
    address: str
    dialled: bool


@dataclass(frozen=True, slots=True)
class LinkDown:
    """The link to a peer has ended. `reason` says why."""

    peer: bytes
    reason: str


@dataclass(frozen=True, slots=True)
class MessageReceived:
    """A peer sent a message without records, such as a ping."""

    peer: bytes
    # None if only a part of a message has arrived; that still shows that the peer is alive.
    message: Message | None


@dataclass(frozen=True, slots=True)
class RecordsReceived:
    """A peer sent records, and this node has decided which of them to store."""

    peer: bytes
    admitted: Admitted  # what this node did with the records
    origin: bytes = b""  # the node that accepted the records from a client; empty if we requested them
    of_page: bool = False  # whether this node copies all records of the peer page by page
    last: bytes | None = None  # the key after which the next page begins, if it is time to ask for that page
    more: bool = False  # whether the peer has more records after this page


@dataclass(frozen=True, slots=True)
class RecordsPosted:
    """Clients posted new records to this node, and it stored them.

    Attributes:
        digests: the hashes of the records to push to all peers.
        large: the hashes of larger records, which are only announced.
        lost: the hashes of texts that clients have taken back, so that this node no longer has them.
    """

    digests: Sequence[bytes]
    large: Sequence[bytes] = ()
    lost: Sequence[bytes] = ()


@dataclass(frozen=True, slots=True)
class PostsMissed:
    """Clients posted records to this node so fast that the engine was not told about all of them."""


@dataclass(frozen=True, slots=True)
class OutboxFull:
    """New records could not be sent to a peer, because too much was already waiting to be sent to it."""

    peer: bytes
    digests: Sequence[bytes]
    origin: bytes


@dataclass(frozen=True, slots=True)
class BeaconReceived:
    """A beacon said that there is a node at this address. This may be false, because anybody on the network
    can send beacons."""

    node_id: bytes
    address: str


@dataclass(frozen=True, slots=True)
class NameResolved:
    """A host name that the user gave with `--join` was looked up. If that failed, `addresses` is empty and
    `reason` says why."""

    join: str
    addresses: Sequence[str]
    reason: str = ""


@dataclass(frozen=True, slots=True)
class DialFailed:
    """This node tried to connect to `address`, but no link came up.

    Attributes:
        node_id: the node at that address, if there is already a link to it.
        is_self: whether the address is this node's own.
        refused: whether a node answered, but one of the two refused the other.
        port_closed: whether the machine answered that no program listens there.
    """

    address: str
    reason: str
    node_id: bytes | None = None
    is_self: bool = False
    refused: bool = False
    port_closed: bool = False


@dataclass(frozen=True, slots=True)
class WaitStarted:
    """A client waits until enough nodes hold the records that it posted.

    Attributes:
        number: identifies this client until it stops waiting.
        digests: the hashes of the records.
        timeout_s: how long the client waits.
    """

    number: int
    digests: Sequence[bytes]
    timeout_s: float


@dataclass(frozen=True, slots=True)
class FileChanged:
    """A file has become complete on this node, or is no longer complete. A client may wait for that."""

    content: bytes


@dataclass(frozen=True, slots=True)
class WaitEnded:
    """A client no longer waits until enough nodes hold its records: it got its answer, or it has given up."""

    number: int


@dataclass(frozen=True, slots=True)
class Stopping:
    """This node is about to stop, so the engine can tell the other nodes."""


@dataclass(frozen=True, slots=True)
class Tick:
    """Tells the engine that its timer has fired. `late_s` is how many seconds late it fired."""

    late_s: float = 0.0


Input = (
    LinkUp
    | LinkDown
    | MessageReceived
    | RecordsReceived
    | RecordsPosted
    | PostsMissed
    | OutboxFull
    | BeaconReceived
    | NameResolved
    | DialFailed
    | WaitStarted
    | WaitEnded
    | FileChanged
    | Stopping
    | Tick
)

# --- effects: what to do --------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Send:
    """Send a message to a peer. The message goes before all records that wait to be sent to this peer."""

    peer: bytes
    message: Message


@dataclass(frozen=True, slots=True)
class PushRecords:
    """Send new records to all these peers without being asked.

    `origin` is the node that accepted the records from a client.
    """

    peers: Sequence[bytes]
    digests: Sequence[bytes]
    origin: bytes


@dataclass(frozen=True, slots=True)
class SendRecords:
    """Send a peer the records that it requested, as fast as it reads them."""

    peer: bytes
    digests: Sequence[bytes]


@dataclass(frozen=True, slots=True)
class SendPage:
    """Send the next page of our records to a peer that copies all of them. The page begins after the key
    `after`."""

    peer: bytes
    after: bytes


@dataclass(frozen=True, slots=True)
class DialPeer:
    """Connect to another node at `address` (`host:port`)."""

    address: str


@dataclass(frozen=True, slots=True)
class ResolveName:
    """Look up a host name that the user gave with `--join`."""

    join: str


@dataclass(frozen=True, slots=True)
class CloseLink:
    """End the link to a peer, and tell the peer why."""

    peer: bytes  # the engine does not get the input `LinkDown` for this link
    code: str
    reason: str


@dataclass(frozen=True, slots=True)
class SendBeacon:
    """Send one multicast beacon, so that other nodes can find this one."""


@dataclass(frozen=True, slots=True)
class NotifyWaiter:
    """Wake a client that waits for confirmations, because the number of nodes that hold its records has
    changed."""

    number: int


@dataclass(frozen=True, slots=True)
class ReportReady:
    """This node is now ready to serve clients.

    Attributes:
        join_silence: why each `--join` address has not answered. Empty if one has.
    """

    join_silence: Mapping[str, str]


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
)
