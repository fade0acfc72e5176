"""Steps that stories about notifications share."""

from tests.sim.later.intervals import IDLE_INTERVALS


def post_for(cluster, host, seconds, gap_s=0.5):
    for _ in range(round(seconds / gap_s)):
        cluster.post(host)
        cluster.run(gap_s)


def each_came_once(cluster):
    assert not cluster.receiver.repeats(), "twice"
    records = [record for record in cluster.receiver.records() if "its store is full" not in record.raw]
    assert {r.digest for r in records} == {r.digest for r in cluster.posts}, "lost"


def idle_rarely(monkeypatch, seconds):
    for name in (
        *IDLE_INTERVALS,
        "node.apps.alerts.notify.forwarder.WAIT_S_MAX",
        "tests.sim.lasting.host.FLUSH_S",
    ):
        monkeypatch.setattr(name, seconds)
