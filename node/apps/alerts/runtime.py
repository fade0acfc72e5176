"""What the tasks of alerts need of a running node.

They await nothing else, so the simulators run the same tasks without trio.
"""

from collections.abc import Awaitable, Callable
from typing import Literal, Protocol

from cluster.engine.contacts import Contacts
from cluster.protocol.engine_io import Input, Now
from cluster.registry.service import RegistryListener
from eventbus.timer import Timer
from node.apps.alerts.notify.jobs import Job
from node.apps.alerts.notify.rule import Rule
from node.delivery.failure import Failure

TaskName = Literal["scheduler", "forwarder", "monitor"]


class Cluster(Protocol):
    """The part of `ClusterService` that the tasks use."""

    is_leaving: bool

    @property
    def ready(self) -> bool: ...
    def contacts(self, now: Now) -> Contacts: ...
    def reached(self) -> set[str]: ...
    def feed(self, event: Input) -> None: ...


class Runtime(Protocol):
    """The tasks, the clock and the I/O of a node.

    Attributes:
        watches_machines: whether this node is a member with a data directory, and so runs the monitor.
    """

    cluster: Cluster
    watches_machines: bool

    def now(self) -> Now: ...

    def new_timer(self, task: TaskName) -> Timer: ...

    def start_soon(self, task: Callable[[], Awaitable[None]]) -> None:
        """Start a task, which ends with the node at the latest."""

    def listen_to_registry(self, listener: RegistryListener, part: str) -> None:
        """See `Registry.listen`."""

    def has_key(self) -> bool:
        """Return whether the node has a cluster key."""

    async def save_registry(self, timeout_s: float) -> None:
        """Wait until the registry is on the disk, but no longer than the timeout."""

    async def save_debts(self, timeout_s: float) -> None:
        """Wait until `Forwarder.debts` are on the disk, if there is one, but no longer than the timeout."""

    async def save_member_id(self, id: str) -> bool:
        """Write this machine's new id to the disk, and return whether that has worked."""

    async def send(self, rule: Rule, job: Job) -> Failure | None:
        """Make one request to a destination, and return its failure, if any."""
