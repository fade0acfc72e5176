"""A cluster of real nodes that a test can cut from each other, while clients still reach them all."""

import socket
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import permutations

import trio

from tests.processes import NodeProcess, cluster, free_port, wait_until
from tests.relay import Relay


class Cable(Relay):
    """Carries the connections that one node opens to another."""

    def __init__(self, listener, port):
        self.port = listener.getsockname()[1]
        self.is_cut = False
        self._open = []
        super().__init__(listener, port)

    def cut(self):
        self.is_cut = True
        while self._open:
            with suppress(OSError):
                self._open.pop().shutdown(socket.SHUT_RDWR)

    def _serve(self, client):
        self._open.append(client)
        if self.is_cut:
            client.close()
        else:
            super()._serve(client)


class Partitions:
    def __init__(self, nodes, cables):
        self.nodes = nodes
        self._cables = cables

    def cut(self, node):
        for ends, cable in self._cables.items():
            if self.nodes.index(node) in ends:
                cable.cut()

    def heal(self):
        for cable in self._cables.values():
            cable.is_cut = False

    def limit(self, bytes_per_s):
        """Set the speed of all cables; None for no limit."""
        for cable in self._cables.values():
            cable.bytes_per_s = bytes_per_s


def _dial_through(ports):
    """Runs in a node. `--join` would not do, because nodes tell each other their real addresses."""
    dial = trio.open_tcp_stream
    trio.open_tcp_stream = lambda host, port: dial(host, ports.get(port, port))


@contextmanager
def cuttable_cluster(count, *options):
    with cluster() as c, ExitStack() as stack:
        peer_ports = [free_port() for _ in range(count)]
        cables = {}
        for source, target in permutations(range(count), 2):
            listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            stack.callback(listener.shutdown, socket.SHUT_RDWR)
            cables[source, target] = Cable(listener, peer_ports[target])
        for own in range(count):
            ports = {peer_ports[other]: cables[own, other].port for other in range(count) if other != own}
            port = free_port()
            arguments = ["--http", f"127.0.0.1:{port}", "--peer", f"127.0.0.1:{peer_ports[own]}", *options]
            arguments += ["--cluster", c.name, "--multicast", "off"]
            for other in ports:
                arguments += ["--join", f"127.0.0.1:{other}"]
            c.nodes.append(NodeProcess(arguments, port, prepare=partial(_dial_through, ports)).start())
        c.wait_linked()
        yield Partitions(c.nodes, cables)


def hub(c, server, **homes):
    """Start a server and homes. As behind NAT, a home does not listen at the address that the server sees."""
    address = f"127.0.0.1:{free_port()}"
    c.add("--name", "server", "--peer", address, *server, multicast=False).wait_ready()
    for name, options in homes.items():
        hidden = f"127.0.0.2:{free_port()}"
        c.add("--name", name, "--peer", hidden, "--join", address, *options, multicast=False)
    for node in c.nodes:
        node.wait_ready()
        wait_until(
            lambda n=node: sum(bool(p["name"]) for p in n.get("/v1/peers")["peers"]) == len(homes), "met"
        )
    assert [len(node.peers) for node in c.nodes] == [len(homes)] + [1] * len(homes)
    return c.nodes
