"""Create hosts on one network, and cause faults in that network.

Each host is a network namespace with one cable (veth) to a bridge. The bridge has its own namespace, without
an address or a connection to the outside. So the tests never change the real network of this machine, and no
packet leaves it.

- A *split* moves some cables to a second bridge. Hosts on the same side still reach each other. Connections
between the sides become silent without a reset, as when a switch fails.
- *Loss* and *one-way cuts* are packet filters on the bridge. The sender does not notice that its packets are
dropped.
- A *rate* limits the speed of the cable towards a host.

Each call adds a fault, and `heal` removes all of them.
"""

import contextlib
import shutil
from collections.abc import Generator, Iterable

import pytest

from tests.hosts.namespaces import Namespace, NotPermitted

SUBNET = "10.77.0"
TOOLS = ("ip", "nft", "tc", "unshare", "setpriv")


class Host:
    """A host. `number` begins with 1. Its cable is called `p<number>` at the bridge and eth0 on the host."""

    def __init__(self, number: int, subnet: str = SUBNET) -> None:
        self.number = number
        self.space = Namespace()
        self.address = f"{subnet}.{number}"

    def configure(self) -> None:
        """Start both network interfaces. Send multicast over the cable."""
        self.space.run(
            *("ip", "-batch", "-"),
            script=f"""
                link set lo up
                addr add {self.address}/24 brd + dev eth0
                link set eth0 up
                route add 224.0.0.0/4 dev eth0
            """,
        )

    def move(self, address: str) -> None:
        """Change the address of the host, as after a new DHCP lease."""
        # The kernel removes the routes together with the last address of an interface.
        self.space.run(
            *("ip", "-batch", "-"),
            script=f"""
                addr del {self.address}/24 dev eth0
                addr add {address}/24 brd + dev eth0
                route replace 224.0.0.0/4 dev eth0
            """,
        )
        self.address = address


class Network:
    """A network with hosts 1 to `count`. Raises NotPermitted if the machine does not allow it."""

    def __init__(self, count: int, subnet: str = SUBNET) -> None:
        missing = [tool for tool in TOOLS if shutil.which(tool) is None]
        if missing:
            raise NotPermitted(f"missing commands: {', '.join(missing)}")
        self._rules: list[str] = []
        self._slow: list[int] = []
        with contextlib.ExitStack() as made:
            self._switch = Namespace()
            made.callback(self._switch.close)
            self.hosts = [Host(i, subnet) for i in range(1, count + 1)]
            for host in self.hosts:
                made.callback(host.space.close)
            self._ip(*_bridge("br0"), *_bridge("br1"))
            self._ip(*(line for host in self.hosts for line in _cable(host)))
            for host in self.hosts:
                host.configure()
            self._try_filter()
            self._open = made.pop_all()

    # --- faults -----------------------------------------------------------------------------------------

    def split(self, hosts: Iterable[Host]) -> None:
        """Separate `hosts` from all others."""
        self._ip(*(f"link set p{host.number} master br1" for host in hosts))

    def rejoin(self, hosts: Iterable[Host]) -> None:
        """Undo `split`, and keep the other faults."""
        self._ip(*(f"link set p{host.number} master br0" for host in hosts))

    def lose(self, percent: int) -> None:
        """Drop this percentage of all packets. For each copy of a multicast packet this is decided
        separately."""
        self._filter(f"numgen random mod 100 < {percent} drop")

    def cut(self, source: Host, target: Host) -> None:
        """Drop all packets from `source` to `target`, but none in the other direction."""
        self._filter(f'iifname "p{source.number}" oifname "p{target.number}" drop')

    def slow(self, target: Host, rate: str) -> None:
        """Limit the speed of the cable to `target`, for example to `1mbit`."""
        what = ("root", "tbf", "rate", rate, "burst", "16kb", "latency", "200ms")
        self._switch.run("tc", "qdisc", "replace", "dev", f"p{target.number}", *what)
        self._slow.append(target.number)

    def heal(self) -> None:
        """Remove all faults."""
        self.rejoin(self.hosts)
        self._rules = []
        self._filter()
        for number in self._slow:
            self._switch.run("tc", "qdisc", "del", "dev", f"p{number}", "root")
        self._slow = []

    # --- lifetime ---------------------------------------------------------------------------------------

    def close(self) -> None:
        """Close all namespaces. The kernel then removes them and everything in them."""
        self._open.close()

    def _ip(self, *lines: str) -> None:
        self._switch.run("ip", "-batch", "-", script="\n".join(lines) + "\n")

    def _filter(self, *rules: str) -> None:
        """Add rules to the packet filter and apply all rules at once."""
        self._rules += rules
        chain = "\n".join(["type filter hook forward priority 0", *self._rules])
        table = f"table bridge faults {{\nchain forward {{\n{chain}\n}}\n}}\n"
        script = f"table bridge faults\ndelete table bridge faults\n{table}"
        self._switch.run("nft", "-f", "-", script=script)

    def _try_filter(self) -> None:
        try:
            self.lose(0)
            self.heal()
        except AssertionError as error:
            raise NotPermitted(f"this kernel has no packet filter for bridges: {error}") from error


@contextlib.contextmanager
def network(count: int) -> Generator[Network]:
    """Provide a network for the length of a `with` block. If the machine does not allow it, skip the test and
    say why."""
    try:
        made = Network(count)
    except NotPermitted as reason:
        pytest.skip(str(reason))
    try:
        yield made
    finally:
        made.close()


def _bridge(name: str) -> Iterable[str]:
    """Create a bridge. It delivers multicast packets to all hosts. With IGMP snooping no host would get any,
    because there is no router here."""
    yield f"link add {name} type bridge mcast_snooping 0 stp_state 0 forward_delay 0"
    yield f"link set {name} up"


def _cable(host: Host) -> Iterable[str]:
    yield f"link add p{host.number} type veth peer name eth0 netns {host.space.path}"
    yield f"link set p{host.number} master br0 up"
