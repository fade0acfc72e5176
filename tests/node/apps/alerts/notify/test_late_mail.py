"""A real mail server greylists some recipients of a destination, and each gets every alert once."""

import email
import email.policy
import signal
from collections import Counter, defaultdict

import pytest
import trio
from aiosmtpd.controller import Controller

from cluster.keys.cluster_key import ClusterKey
from node.apps.alerts.checks.entries import StoredCheck
from node.apps.alerts.notify.rule import Rule
from storage.data_dir import LATE_NAME, replace_file
from tests.api.live import make_node
from tests.dayfly.commands import dayfly
from tests.processes import cluster, free_port, wait_until
from tests.sim.lasting.cluster import DAY_S, every


class Mailboxes:
    def __init__(self):
        self.greylisted = {"bob", "copy"}
        self.got, self.tries = defaultdict(list), Counter()

    async def handle_RCPT(self, server, session, envelope, address, options):
        name = address.partition("@")[0]
        self.tries[name] += 1
        if name in self.greylisted:
            return "451 4.7.1 Greylisted"
        if name == "old":
            return "550 5.1.1 User unknown"
        envelope.rcpt_tos.append(name)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        text = email.message_from_bytes(envelope.content, policy=email.policy.default).get_content()
        for name in envelope.rcpt_tos:
            self.got[name].append(text.splitlines()[0].partition(" (")[0])
        return "250 OK"


@pytest.fixture
def boxes():
    boxes, port = Mailboxes(), free_port()
    boxes.url = f"mailto://127.0.0.1:{port}?from=node@example.org"
    server = Controller(boxes, "127.0.0.1", port, ready_timeout=60, server_hostname="home.test")
    server.start()
    yield boxes
    server.stop()


async def until(condition):
    with trio.move_on_after(60):
        while not condition():  # noqa: ASYNC110 - another thread changes it
            await trio.sleep(0.02)


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("recipients", "late", "missed"),
    [
        ("to=bob@example.org,ann@example.org", "bob", ""),
        ("to=ann@example.org&cc=copy@example.org&bcc=old@example.org", "copy", "User unknown"),
    ],
)
async def test_a_greylisted_recipient_gets_an_alarm_and_then_its_recovery(boxes, recipients, late, missed):
    node = make_node(peer="127.0.0.1:0")
    node.cluster.use_keys([ClusterKey(b"k" * 32)])
    registry = node.cluster.registry
    check = StoredCheck(every(DAY_S), "late", "back", {})
    both = ["job failed", "back"]
    async with trio.open_nursery() as nursery:
        await nursery.start(node.run)
        rule = Rule("mail", f"{boxes.url}&{recipients}", node.wall_ms())
        registry.write([registry.table.edit("rule/mail", rule, node.wall_ms())])
        node.plans.report("job", check, "job failed")
        await until(lambda: boxes.got["ann"])
        node.plans.report("job", check)
        await until(lambda: boxes.got["ann"] == both)
        boxes.greylisted = set()
        await until(lambda: len(boxes.got[late]) == 2)
        sender = node.forwarder.senders["mail"]
        await until(lambda: boxes.got[late] != both or not sender.late_recipients)
        status = sender.status()
        node.close()
    assert boxes.got == {"ann": both, late: both}
    assert boxes.tries["old"] == (2 if missed else 0)
    assert status.state == "up"
    assert status.missed.endswith(missed) if missed else not status.missed


@pytest.mark.heavy
@pytest.mark.parametrize("stop", [signal.SIGTERM, signal.SIGKILL])
@pytest.mark.parametrize("peers", [0, 1])
def test_a_greylisted_recipient_gets_its_alerts_after_the_sender_restarts(boxes, tmp_path, stop, peers):
    def restart():
        node.signal(stop)
        node.process.wait()
        node.start().wait_ready()

    def listed():
        return dayfly("notify", "list", "--node", node.url).lines[0]

    def is_missed():
        return "Greylisted" in listed()["recipient_error"]

    replace_file(tmp_path / "cluster.key", ClusterKey(b"k" * 32).line.encode())
    with cluster("--key-file", str(tmp_path / "cluster.key")) as c:
        node = c.add("--data-dir", str(tmp_path / "data")).wait_ready()
        boxes.greylisted = set()
        url = f"{boxes.url}&to=ann@example.org,bob@example.org"
        assert dayfly("notify", "add", "mail", url, "--node", node.url).code == 0
        c.start(peers)
        boxes.got.clear()
        boxes.greylisted = {"bob"}
        assert node.ask("POST", "/alerts?wait=all", "first").status == 200
        wait_until(is_missed, "the first alert lacks a recipient")
        assert node.ask("POST", "/alerts?wait=all", "second").status == 200
        wait_until(lambda: len(boxes.got["ann"]) == 2, "the second alert has arrived")
        wait_until(lambda: not listed()["waiting"], "it counts as sent")
        node.post("This commit includes the note that it was sent.")
        restart()
        boxes.greylisted = set()
        wait_until(lambda: len(boxes.got["bob"]) == 2 and not is_missed(), "the late recipient has both")
        wait_until(lambda: b"bob" not in (tmp_path / "data" / LATE_NAME).read_bytes(), "nothing is owed")
        restart()
        assert node.ask("POST", "/alerts", "third").status == 200
        wait_until(lambda: "third" in boxes.got["bob"], "a new alert has arrived")
    assert boxes.got["ann"] == boxes.got["bob"] == ["first", "second", "third"]
