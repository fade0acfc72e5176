"""Copies from peers share commits, and whatever a promise depends on is saved at once."""

from contextlib import closing
from types import SimpleNamespace

import pytest
import trio

from cluster.protocol.messages import WireRecord
from node.node import Node
from storage.journal.writer import DEFER_S_MAX
from tests.cluster.peer import config
from tests.storage.journals import T0, make_record, open_journal, rows, wait_durable
from validator.manifest import FILE_TYPE
from validator.series import NOTIFY_PREFIX, PLAN_PREFIX, START_PREFIX


class Holder:
    """A node whose journal has just made a commit, and whose writer's clock then stands still."""

    def __init__(self, store):
        self.store, self.writer = store, store.writer
        self.node = Node(config(("encoders", "0")), store=store)
        self.receive("first")
        wait_durable(self.writer, 1)

    def receive(self, id, raw="text", label=""):
        signature = self.node.admission._chain.sign(id, raw, label)
        wire = WireRecord(id, raw, signature, self.node.wall_ms(), label)
        assert self.node.admit([wire], "peer").stored


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now_s=100.0)
    monkeypatch.setattr("storage.journal.writer.time", SimpleNamespace(monotonic=lambda: clock.now_s))
    return clock


@pytest.fixture
async def holder(tmp_path, clock):
    with closing(open_journal(tmp_path, T0)) as store:
        yield Holder(store)


async def test_copies_share_one_commit_when_their_time_is_up(holder, clock):
    for n in range(10):
        holder.receive(f"{PLAN_PREFIX}{n}" if n % 2 else f"{n}")
        await trio.sleep(0.003)  # a writer that does not defer gets its turn
    holder.store.add(make_record(1, id=f"{PLAN_PREFIX}own~1"), T0)
    await trio.sleep(0.01)
    assert holder.writer.waiting == 11
    with holder.writer._work:
        clock.now_s += DEFER_S_MAX
        holder.writer._work.notify()
    wait_durable(holder.writer, 12)
    assert holder.writer.commits == 2


async def test_the_start_of_a_run_gets_no_commit_of_its_own(holder):
    holder.receive(f"{START_PREFIX}copy")
    holder.store.add(make_record(1, id=f"{START_PREFIX}own"), T0)
    await trio.sleep(0.1)  # a writer that does not defer gets its turn
    assert holder.writer.waiting == 2


async def test_a_repeated_post_of_a_copy_gets_its_commit(holder):
    holder.receive("copy")
    assert await holder.node.wait_until_safe([holder.node.submit("copy", "text", None).record]) == ""
    assert holder.writer.waiting == 0


async def test_what_a_promise_depends_on_is_not_deferred(holder):
    urgent = [("unknown", ""), ("first", ""), (f"{NOTIFY_PREFIX}receipt",)]
    for arguments in urgent:
        holder.receive(*arguments)
        wait_durable(holder.writer, holder.store.statistics().seq)
    with holder.store.from_peer():
        holder.store.add(make_record(1, label=f"type: {FILE_TYPE}\n"), T0)
    wait_durable(holder.writer, holder.store.statistics().seq)
    holder.node.submit("own", "text", None)
    wait_durable(holder.writer, holder.store.statistics().seq)


def test_a_full_transaction_is_not_deferred_and_a_stop_saves_the_rest(tmp_path, clock):
    with closing(open_journal(tmp_path)) as store, store.from_peer():
        for first, last in ((1, 1), (2, 1_001)):
            store.add_many([make_record(n) for n in range(first, last + 1)], T0)
            wait_durable(store.writer, last)
        store.add(make_record(1_002), T0)
    assert len(rows(tmp_path)) == 1_002
