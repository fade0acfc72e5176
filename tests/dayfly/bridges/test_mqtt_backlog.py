"""The MQTT bridge stores each message of a burst or an outage once, with mosquitto's default limits."""

import signal
import subprocess
import threading
from contextlib import ExitStack

import pytest

from dayfly.bridges.mqtt import Broker, MqttBridge
from dayfly.bridges.mqtt_backlog import (
    WAITING_BYTES_MAX,
    WAITING_MAX,
    Backlog,
    Burst,
    Delivery,
    Overlaps,
    identifier_of,
)
from tests.api.nodes import lone_node
from tests.dayfly.bridges.mqtt_brokers import broker, carrying, publish, texts
from tests.processes import free_port, wait_until


def burst(port, topic, count):
    lines = [f"{topic} {number}" for number in range(count)]
    command = ["mosquitto_pub", "-p", str(port), "-q", "1", "-t", topic, "-l"]
    subprocess.run(command, input="\n".join(lines) + "\n", text=True, check=True)
    return lines


def stored(node, port, topic):
    """Return the texts of a topic once the bridge has carried all that the broker has for it."""

    def has_ended():
        publish(port, f"{topic}/end", b"end")  # A broker with a full queue drops this too.
        return bool(texts(node, f"{topic}/end/"))

    wait_until(has_ended, "a later message is a record")
    return texts(node, f"{topic}/mqtt-")


def takes_a_backlog(node, port):
    node.signal(signal.SIGSTOP)
    sent = burst(port, "a/after", 1500)
    node.signal(signal.SIGCONT)
    return sent == stored(node, port, "a/after")


@pytest.mark.heavy
def test_a_burst_and_the_restart_of_a_node_lose_nothing(tmp_path):
    port = free_port()
    with (
        broker(tmp_path, port),
        lone_node("--data-dir", str(tmp_path / "data")) as node,
        carrying(node, port, "a/#") as both,
    ):
        both.wait_for("carrying")
        assert burst(port, "a/burst", 5000) == stored(node, port, "a/burst")
        node.signal(signal.SIGTERM)
        node.process.wait()
        sent = burst(port, "a/restart", 3000)
        node.start().wait_ready()
        assert sent == stored(node, port, "a/restart")


@pytest.mark.heavy
@pytest.mark.parametrize("restarts", [False, True])
def test_a_burst_that_overflows_the_socket_is_stored_once(tmp_path, restarts):
    """mosquitto drops the packets that its socket does not take, and sends them on the next connection."""
    port = free_port()
    with broker(tmp_path, port), lone_node() as node, ExitStack() as stack:
        bridge = stack.enter_context(carrying(node, port, "a/#", "--in"))
        bridge.wait_for("carrying")
        bridge.process.send_signal(signal.SIGSTOP)
        publish(port, "a/same", b"x" * 4000, "--repeat", "4000")
        bridge.process.send_signal(signal.SIGKILL if restarts else signal.SIGCONT)
        if restarts:
            bridge = stack.enter_context(carrying(node, port, "a/#", "--in"))
        wait_until(lambda: node.records >= 4000, "all are records")
        assert len(stored(node, port, "a/same")) == 4000
        assert "broker" not in bridge.log.read_text()


@pytest.mark.parametrize(
    ("mids", "lacks"),
    [
        ([1, 5], [False, False]),
        (range(1, 1001), [False, True]),
        ([*range(64_000, 65_536), 1], [False, True]),
        ([*range(1, 1001), 1002], [True, True]),
        ([1, *[0] * 1000, 2], [False, True]),
        ([1, *[0] * 1000, 3], [True, True]),
    ],
)
def test_messages_may_be_lacking_after_a_long_run_that_ends_in_a_gap_or_a_pause(mids, lacks):
    run = Burst(lambda: 7)
    for mid in mids:
        run.count(mid)
    assert [run.may_lack(is_over=is_over) for is_over in (False, True)] == lacks


@pytest.mark.parametrize(("waiting", "lacks"), [(0, False), (200, False), (500, True)])
def test_a_stream_needs_a_new_connection_only_if_many_messages_wait_in_the_broker(waiting, lacks):
    answers_at = []
    run = Burst(lambda: answers_at.append(number + waiting) or 7)
    for number in range(5000):
        run.count(number % 10 + 1)  # A broker may use a packet id again at once.
        if number in answers_at:
            assert run.take_answer(7)
    assert not run.take_answer(8)
    assert run.may_lack(is_over=True) == lacks


@pytest.mark.heavy
def test_a_flood_with_qos_0_costs_no_message_with_qos_1(tmp_path):
    port = free_port()
    with broker(tmp_path, port), lone_node() as node, carrying(node, port, "a/#", "--in") as bridge:
        bridge.wait_for("carrying")
        bridge.process.send_signal(signal.SIGSTOP)
        publish(port, "a/flood", b"x" * 4000, "-q", "0", "--repeat", "4000")
        sent = burst(port, "a/kept", 20)
        bridge.process.send_signal(signal.SIGCONT)
        wait_until(lambda: len(texts(node, "a/kept/")) >= len(sent), "all are records")
        assert sorted(stored(node, port, "a/kept")) == sorted(sent)


def test_a_stream_that_never_pauses_does_not_put_off_the_new_connection(monkeypatch):
    """The packet ids would wrap, and a new message's acknowledgement would then count for a dropped one."""
    bridge = MqttBridge(Broker("127.0.0.1", 1, None, "", "", "test"), ["a"], None, None, None, print)
    bridge._up.set()
    for mid in [*range(1, 1001), 1002]:
        bridge._connection.burst.count(mid)
    mids = iter(range(1003, 1010))

    def arrive(*_):
        bridge._backlog.put(Delivery(next(mids), 1, 0, None))

    def probe():
        raise InterruptedError

    monkeypatch.setattr(bridge, "_post", arrive)
    monkeypatch.setattr(bridge, "_probe", probe)
    arrive()
    with pytest.raises(InterruptedError):
        bridge.carry_in(None)
    assert not bridge._acknowledge(Delivery(1, 1, 0, bridge._connection))  # It might not arrive.


@pytest.mark.heavy
@pytest.mark.parametrize("keeps_session", [True, False])
def test_waiting_messages_are_stored_once_after_a_restart_of_the_broker(tmp_path, keeps_session):
    port = free_port()
    with (
        broker(tmp_path, port) as first,
        lone_node() as node,
        carrying(node, port, "a/#", "--in", "--client-id", "house") as bridge,
    ):
        bridge.wait_for("carrying")
        node.signal(signal.SIGSTOP)
        sent = burst(port, "a/before", 1500)
        publish(port, "a/empty", b"")
        bridge.wait_for("a/empty is skipped")
        first.process.send_signal(signal.SIGTERM if keeps_session else signal.SIGKILL)
        first.process.wait()
        with broker(tmp_path, port):
            bridge.wait_for("the broker answers again")
            node.signal(signal.SIGCONT)
            assert sent == stored(node, port, "a/before")
            assert takes_a_backlog(node, port)


@pytest.mark.heavy
def test_a_session_with_queued_messages_takes_a_burst(tmp_path):
    """The session is that of a bridge with a smaller Receive Maximum."""
    port = free_port()
    with broker(tmp_path, port), lone_node() as node:
        earlier = ["mosquitto_sub", "-V", "5", "-p", str(port), "-q", "1", "-t", "a/#", "-E"]
        subprocess.run([*earlier, "-c", "-i", "house", "-x", "600"], check=True)
        sent = burst(port, "a/queued", 100)
        with carrying(node, port, "a/#", "--in", "--client-id", "house") as bridge:
            bridge.wait_for("carrying")
            assert sent == stored(node, port, "a/queued")
            assert takes_a_backlog(node, port)
            assert "--client-id" not in bridge.log.read_text()


@pytest.mark.heavy
def test_a_bridge_starts_although_its_session_holds_more_than_its_backlog(tmp_path):
    port = free_port()
    with broker(tmp_path, port, "allow_anonymous true", "max_packet_size 2000000"), lone_node() as node:
        with carrying(node, port, "a/#", "--in") as earlier:
            earlier.wait_for("carrying")
        publish(port, "a/large", b"x" * 1_000_000, "--repeat", "70")
        with carrying(node, port, "a/#", "--in") as later:
            later.wait_for("the bridge is full")
            later.wait_for("the bridge has caught up")
            wait_until(lambda: node.records == 70, "all are records")


@pytest.mark.heavy
def test_a_wider_filter_in_the_same_session_stores_each_message_once(tmp_path):
    port = free_port()
    with broker(tmp_path, port), lone_node() as node:
        with carrying(node, port, "home/door", "--in", "--client-id", "house") as earlier:
            earlier.wait_for("carrying")
        publish(port, "home/door", b"open")  # Only the old subscription brings this one.
        with carrying(node, port, "home/#", "--in", "--client-id", "house") as later:
            later.wait_for("carrying")
            for payload in (b"open", b"open", b"shut"):
                publish(port, "home/door", payload)
            assert stored(node, port, "home/door") == ["open", "open", "open", "shut"]
            later.wait_for("change --client-id")


@pytest.mark.parametrize(
    ("filters", "messages"),
    [
        ("a # a #", 2),
        ("a # a", 2),  # The first was queued.
        ("a a # # a", 3),
        ("# # #", 3),
        ("$share/g/a #", 2),
        ("none #", 2),
    ],
)
def test_equal_copies_are_as_many_messages_as_one_subscription_has_brought(filters, messages):
    overlaps = Overlaps()
    copies = [[] if each == "none" else [identifier_of(each)] for each in filters.split()]
    assert sum(not overlaps.is_copy(7, identifiers) for identifiers in copies) == messages


@pytest.mark.parametrize(("count", "size"), [(WAITING_MAX, 1), (64, WAITING_BYTES_MAX // 64)])
def test_a_full_backlog_says_so_once_and_takes_the_next_message_when_it_has_room(count, size):
    lines, acknowledged = [], []
    backlog = Backlog(lambda delivery: acknowledged.append(delivery.mid) or True, lines.append)
    for mid in range(count):
        assert not lines
        backlog.put(Delivery(mid, 1, 0, None, size=size))
    late = threading.Thread(target=backlog.put, args=(Delivery(count, 1, 0, None, size=size),), daemon=True)
    late.start()
    late.join(0.05)
    assert (len(backlog), acknowledged) == (count, [])
    backlog.finish(backlog.next_batch(0))
    late.join()
    while backlog:
        backlog.finish(backlog.next_batch(0))
    assert acknowledged == list(range(count + 1))
    assert ["may drop" in lines[0], *lines[1:]] == [True, "the bridge has caught up"]


def test_a_message_that_was_stored_during_a_break_is_only_acknowledged():
    acknowledged = []

    def acknowledge(delivery):
        if delivery.connection == "new":
            acknowledged.append(delivery.mid)
        return delivery.connection == "new"

    backlog = Backlog(acknowledge, print)
    backlog.put(Delivery(1, 1, 7, "old"))
    backlog.finish(backlog.next_batch(0))
    assert not backlog.resume(Delivery(1, 1, 8, "new"))
    assert backlog.resume(Delivery(1, 1, 7, "new"))
    assert acknowledged == [1]
    assert not backlog.resume(Delivery(1, 1, 7, "new")), "the packet id is free for another message"
