"""With `--wait-if-refused`, a rollout that would erase a cluster without disks halts."""

import socket
import time

import pytest

from tests.processes import cluster, free_port, wait_until


@pytest.mark.heavy
def test_nodes_with_another_ttl_are_held_even_together_and_an_undo_has_all_records():
    addresses = [f"127.0.0.1:{free_port()}" for _ in range(3)]
    joins = [word for address in addresses for word in ("--join", address)]
    with cluster("--wait-if-refused", *joins) as c:
        c.constants["cluster.engine.readiness.ALONE_GRACE_S"] = 0.05

        def add(number, *options):
            return c.add("--peer", addresses[number], *options, multicast=False)

        add(0).wait_ready().post("kept")
        first = add(1, "--ttl", "7d")
        first.wait_logged("a --join address refuses it")
        added = add(2, "--ttl", "7d")
        added.wait_logged("a --join address refuses it")
        wait_until(lambda: [peer["in_sync"] for peer in added.peers] == [True], "the new nodes agree")
        assert not first.answers
        assert not added.answers
        first.kill()
        assert add(1).wait_ready().records == 1


def set_clock_ahead():
    real_ns = time.time_ns
    time.time_ns = lambda: real_ns() + 600 * 10**9


def test_a_starting_node_with_a_wrong_clock_holds_nobody():
    address = f"127.0.0.1:{free_port()}"
    with cluster("--wait-if-refused") as c, socket.create_server(("127.0.0.1", 0)) as silent:
        nobody = f"127.0.0.1:{silent.getsockname()[1]}"
        odd = c.add("--peer", address, "--join", nobody, "--join-timeout", "1h", multicast=False)
        odd.kill()
        odd.prepare = set_clock_ahead
        odd.start()
        good = c.add("--join", address, "--join-timeout", "1s", multicast=False)
        good.wait_logged("the clocks differ")
        good.kill()  # It may have been ready before the other one listened.
        good.start().wait_ready()
