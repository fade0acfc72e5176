"""`watch_values` ends on what `newest` says. `SEEDS=20` runs more clusters with faults."""

import signal
import time
from contextlib import ExitStack, suppress
from random import Random

import pytest

from dayfly import Client, NodeRefused, NodeUnreachable
from tests.api.nodes import lone_node
from tests.partitions import cuttable_cluster
from tests.processes import wait_until
from tests.seeds import seeds


@pytest.fixture(scope="module")
def node():
    with lone_node() as node:
        yield node


def change(values):
    name, record = values.next(30)
    return name, record and record.raw


@pytest.mark.parametrize("name", ["flags/dark", "bare", "a/b/c d ", "ü/" + "x/" * 120 + "y"], ids=len)
def test_a_retraction_uncovers_the_older_value(node, name):
    client = Client(node.url)
    client.post("plain", id=name)
    with client.watch_values(name) as values:
        assert change(values) == (name, "plain")
        client.set(name[:-1], "of another name")
        newer = client.set(name, "newer")
        assert change(values) == (name, "newer")
        delete = client.set(name, "-", attributes={"ends": "delete"})
        assert change(values) == (name, None)
        client.retract(delete.id)
        assert change(values) == (name, "newer")
        client.retract(newer.id)
        assert change(values) == (name, "plain")
        client.retract_series(name)
        assert change(values) == (name, None)


def test_a_program_can_tell_when_the_first_pass_is_complete(node):
    client = Client(node.url)
    with client.watch_values("pass/") as values:
        assert values.first_pass(30) == {}
        node.post_batch(["x"] * 1500, "pass/")
        assert len({change(values) for _ in range(1500)}) == 1500
    with client.watch_values("pass/") as values:
        for _ in range(1500):
            assert not values.is_first_pass_done
            next(values)
        assert values.is_first_pass_done
    node.signal(signal.SIGSTOP)
    with client.watch_values("pass/") as values:
        try:
            with pytest.raises(TimeoutError):
                values.first_pass(0.05)
        finally:
            node.signal(signal.SIGCONT)
        assert len(values.first_pass(30)) == 1500


NAMES = [f"flags/{letter}" for letter in "abcdefgh"]


def write(client, rng, ids):
    name = rng.choice(NAMES)
    ttl = rng.choice([None, 10])
    chance = rng.random()
    pick = rng.randrange(5)
    with suppress(NodeRefused, NodeUnreachable):
        if chance < 0.6:
            ids.append(client.set(name, str(chance), ttl=ttl).id)
        elif chance < 0.7:
            ids.append(client.set(name, "-", attributes={"ends": "delete"}, ttl=ttl).id)
        elif chance < 0.75:
            client.retract_series(name)
        elif len(ids) > pick:
            client.retract(ids[-1 - pick])


@pytest.mark.heavy
@pytest.mark.parametrize("seed", seeds(1))
def test_every_watch_ends_on_the_newest_values_after_faults(seed):
    rng = Random(seed)
    with cuttable_cluster(3) as c, ExitStack() as stack:
        urls = [node.url for node in c.nodes]
        clients = [Client(url) for url in urls] + [Client(*urls[n:], *urls[:n]) for n in range(3)]
        watches = {stack.enter_context(client.watch_values("flags/")): {} for client in clients}
        assert [watch.first_pass(30) for watch in watches] == [{}] * 6
        writers = [Client(url, timeout_s=0.2) for url in urls]  # A thawed node runs what they gave up.
        ids = []

        def read():
            for watch, values in watches.items():
                while pair := watch.next(0):
                    values[pair[0]] = pair[1]

        def work(steps):
            for _ in range(steps):
                write(rng.choice(writers), rng, ids)
                read()

        for fault in rng.sample(["cut", "freeze", "restart"], 3):
            node = rng.choice(c.nodes)
            steps = rng.choice([10, 30, 90])  # Only a long fault makes the watches leave the node.
            if fault == "cut":
                c.cut(node)
                work(steps)
                c.heal()
            elif fault == "freeze":
                node.signal(signal.SIGSTOP)
                work(steps)
                node.signal(signal.SIGCONT)
            else:
                node.kill()
                work(steps)
                node.start()
            work(10)
        for node in c.nodes:
            node.wait_ready()
        clients[0].set("flags/last", "superseded")
        clients[0].set("flags/last", "expires", ttl=10)

        def agree():
            read()
            time.sleep(0.3)
            if clients[0].newest("flags/last") is not None:
                return False
            for name in (*NAMES, "flags/last"):
                records = [client.newest(name) for client in clients[:3]]
                records += [values.get(name) for values in watches.values()]
                if len({record and (record.id, record.time_stamp) for record in records}) > 1:
                    return False
            return True

        wait_until(agree, "all watches agree with all nodes")
