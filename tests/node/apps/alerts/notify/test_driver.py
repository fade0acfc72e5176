"""A running node saves that it is about to send an alert, but a bad disk does not keep the alert back."""

import errno
import threading
import time

import pytest
import trio

from cluster.keys.cluster_key import ClusterKey
from node.apps.alerts.checks.entries import StoredCheck
from node.apps.alerts.notify import driver
from node.apps.alerts.notify.rule import Rule
from tests.api.live import make_node
from tests.node.apps.alerts.notify.sending import receiver  # noqa: F401 - a fixture
from tests.sim.lasting.cluster import DAY_S, every


class Disk:
    """A registry's disk that has its fault when it is to save `maybe`."""

    def __init__(self, fault, requests):
        self.fault = fault
        self.requests = requests
        self.released = threading.Event()
        self.has_saved_first = False

    def read(self):
        return []

    def write(self, entries, next_keys=()):
        if not any(b"maybe" in entry.value for entry in entries):
            return
        if self.fault == "fails":
            raise OSError(errno.EROFS, "Read-only file system")
        if self.fault == "hangs":
            self.released.wait()
        time.sleep(0.3)
        self.has_saved_first |= not self.requests


@pytest.mark.parametrize(
    ("fault", "save_s"),
    [("is slow", 600), ("hangs", 0.1), pytest.param("fails", 600, marks=pytest.mark.heavy)],
)
async def test_an_alert_waits_only_for_a_disk_that_works(receiver, monkeypatch, fault, save_s):  # noqa: F811
    monkeypatch.setattr(driver, "SAVE_S", save_s)
    node = make_node(peer="127.0.0.1:0")
    node.cluster.use_keys([ClusterKey(b"k" * 32)])
    registry = node.cluster.registry
    disk = Disk(fault, receiver.requests)
    registry.use_disk(disk)
    async with trio.open_nursery() as nursery:
        await nursery.start(node.run)
        rule = Rule("hook", f"http://{receiver.host}/", node.wall_ms())
        registry.write([registry.table.edit("rule/hook", rule, node.wall_ms())])
        node.plans.report("job", StoredCheck(every(DAY_S), "late", "back", {}), "job failed")
        with trio.move_on_after(40):
            while not receiver.requests:  # noqa: ASYNC110 - another thread appends
                await trio.sleep(0.02)
        bodies = [body for _, _, body in receiver.requests]
        disk.released.set()
        node.close()
    assert b"job failed" in b"".join(bodies)
    assert disk.has_saved_first == (fault == "is slow")
