"""The bridge to JetStream, with real NATS servers. `DAYFLY_TEST_LONG=1` carries 50,000 records each way."""

import asyncio
import json
import os
import re
import signal
import socket
import ssl
import sys
from collections import Counter
from contextlib import contextmanager, suppress
from types import SimpleNamespace

import nats
import pytest

from dayfly.bridges.waiting import WaitingRecords
from dayfly.client import Client
from tests.api.nodes import lone_node
from tests.certificates import make_certificate
from tests.dayfly.bridges.nats_operator import CREDS, Key, operator_with
from tests.dayfly.bridges.nats_servers import STREAM, nats_servers
from tests.dayfly.commands import COMMAND, dayfly
from tests.processes import ROOT, cluster, wait_until
from tests.programs import running
from tests.relay import relay_to
from tests.releases.wheels import unpack
from validator.manifest import FILE_TYPE

pytestmark = pytest.mark.heavy


@pytest.fixture
def node():
    with lone_node() as node:
        yield node


@pytest.fixture
def servers(tmp_path):
    with nats_servers(tmp_path) as servers:
        yield servers


def words(node, url, *more):
    return ["bridge", url, "--topic", "a/#", "--node", node.url, "--since", "all", *map(str, more)]


def bridge(node, url, *more):
    return running(*COMMAND, *words(node, url, *more))


def refusal(node, url, *more):
    done = dayfly(*words(node, url, *more))
    assert done.code in (1, 2)
    assert "hidden" not in done.err
    return done.err


def texts(node):
    return sorted(record.raw for record in Client(node.url).list(prefix="a/"))


def consumer(servers):
    (only,) = servers.api(f"CONSUMER.LIST.{STREAM}")["consumers"]
    return only


def wait_for_acks(servers):
    def is_done():
        state = consumer(servers)
        return state["num_pending"] == state["num_ack_pending"] == 0

    wait_until(is_done, "the bridges have acknowledged all messages", 200)


def stream_up_to(servers, last):
    """Wait until the stream has this payload, and return all its payloads."""
    wait_until(lambda: any(each.data == last for each in servers.messages()), f"{last} arrives")
    return [each.data for each in servers.messages()]


def test_two_clusters_share_a_stream_and_names_stay_text(node, servers):
    servers.stream()
    servers.publish("a", b"old")
    id, title = "a/b.c *//>/ü 1 ", "100% Nats-Expected-Stream: other"
    with (
        lone_node() as far,
        bridge(node, servers.url) as one,
        bridge(far, servers.url, "--client-id", "far") as two,
    ):
        one.wait_for("Ctrl-C")
        two.wait_for("Ctrl-C")
        Client(node.url).post("out\r\n", id=id, attributes={"title": title}, ttl=600)
        wait_until(lambda: texts(far), "the record is in the other cluster")
        servers.publish("a.door", b"in")
        wait_until(lambda: texts(node) == texts(far) == ["in", "out\r\n"], "both have the message")
        sent, got = Client(node.url).get(id), Client(far.url).get(id)
        assert got.attributes["title"] == title
        assert int(got.attributes["ttl"]) < 600
        far.post("last", "a/2")
        wait_until(lambda: "last" in texts(node), "the last record has come")
        assert "skipped" not in one.log.read_text() + two.log.read_text()
    _, out, _, _ = servers.messages()
    assert out.subject == "a.b%2Ec%20%2A.%.%3E"
    assert out.headers["dayfly-expires-at"] == str(sent.expires_at)


def test_a_full_stream_loses_nothing_even_if_the_bridge_restarts(node, servers, tmp_path):
    servers.stream(max_msgs=20)
    node.post_batch([str(n) for n in range(30)], "a/")
    options = "--out", "--state", tmp_path / "state"
    with bridge(node, servers.url, *options) as first:
        first.wait_for("the stream S is full (maximum messages exceeded); make room")
        first.process.send_signal(signal.SIGTERM)
        assert first.process.wait() == 0
    with bridge(node, servers.url, *options) as second:
        second.wait_for("is full")
        servers.stream("UPDATE", max_msgs=100)
        second.wait_for("carrying to NATS again")
        wait_until(lambda: servers.count() == 30, "the rest arrives")
    assert sorted(int(message.data) for message in servers.messages()) == list(range(30))


def test_a_message_is_acknowledged_only_when_a_node_has_it_and_a_redelivery_makes_no_record(node, servers):
    servers.stream()
    with bridge(node, servers.url, "--in", "--client-id", "home") as first:
        first.wait_for("Ctrl-C")
        node.kill()
        servers.publish("a.door", b"open")
        first.wait_for("waiting")
        assert consumer(servers)["num_ack_pending"] == 1
        node.start().wait_ready()
        wait_for_acks(servers)
    assert texts(node) == ["open"]

    servers.api(f"CONSUMER.DELETE.{STREAM}.home")
    from_the_start = {"durable_name": "home", "ack_policy": "explicit", "deliver_policy": "all"}
    servers.api(f"CONSUMER.DURABLE.CREATE.{STREAM}.home", stream_name=STREAM, config=from_the_start)
    with bridge(node, servers.url, "--in", "--client-id", "home") as second:
        second.wait_for("give each cluster its own --client-id")
        wait_for_acks(servers)
        assert texts(node) == ["open"]
        # A new stream has the same sequence numbers.
        servers.api(f"STREAM.DELETE.{STREAM}")
        second.wait_for("nats stream add")
        servers.stream()
        second.wait_for("created the consumer")
        servers.publish("a.door", b"open")
        wait_until(lambda: texts(node) == ["open", "open"], "the new message is a new record")


def test_what_cannot_be_carried_is_named_and_a_large_record_waits_for_a_higher_limit(node, servers):
    servers.stream(max_msg_size=1000)
    node.post("x" * (2**20 - 10), "a/huge")
    node.post("x" * 1000, "a/large")
    node.post("out", "a/small")
    with bridge(node, servers.url) as program:
        wait_until(servers.count, "the small record arrives")
        for payload in (b"\x00\xff\xfe\x80", b"", b"in"):
            servers.publish("a.b", payload)
        wait_for_acks(servers)
        program.wait_for("(2 skipped so far)")
        for line in (
            "a/huge: it is larger than the server's max_payload",
            "a/large: it is too large for the stream",
            "message 2 on a.b is skipped: it is not UTF-8",
            "message 3 on a.b is skipped: it is empty",
        ):
            program.wait_for(line)
        servers.stream("UPDATE")
        assert stream_up_to(servers, b"x" * 1000).count(b"x" * 1000) == 1
    assert "in" in texts(node)


def test_only_an_answer_with_a_sequence_number_counts(node, servers):
    """A subscriber stands in for NATS 2.10, which calls the retry of a refused message a duplicate."""
    servers.stream()

    async def answer(connection):
        publishes = await connection.subscribe("a")
        await connection.flush()
        node.post("out", "a/1")
        for reply in (b'{"stream":"S","seq":0,"duplicate":true}', b'{"stream":"S","seq":1}'):
            message = await publishes.next_msg(60)
            assert message.data == b"out"
            await message.respond(b"{}")
            await message.respond(reply)

    with bridge(node, servers.url, "--out") as program:
        program.wait_for("Ctrl-C")
        servers.api(f"STREAM.DELETE.{STREAM}")
        servers.call(answer)


def test_a_subject_that_nats_py_cannot_read_does_not_stop_the_rest(node, servers):
    servers.stream()
    (port,) = servers.programs
    with bridge(node, servers.url) as program, socket.create_connection(("127.0.0.1", port)) as publisher:
        program.wait_for("Ctrl-C")
        subjects = b"a.first", b"a.k\xfcche", "a.\ufffd".encode(), b"a.t\xfcr", b"a.last"
        lines = [b"PUB %b 1\r\n%d\r\n" % (subject, n) for n, subject in enumerate(subjects, 1)]
        publisher.sendall(b"CONNECT {}\r\n" + b"".join(lines))
        wait_until(lambda: texts(node) == ["1", "3", "5"], "the other messages arrive")
        wait_for_acks(servers)
        program.wait_for("message 2 on a.k\ufffdche is skipped: its subject is not UTF-8 (1 skipped so far)")
        program.wait_for("message 4 on a.t\ufffdr is skipped: its subject is not UTF-8 (2 skipped so far)")


def test_a_token_for_other_topics_takes_no_messages(servers, tmp_path):
    servers.stream()
    key = str(tmp_path / "cluster.key")
    assert dayfly("keygen", "-o", key).code == 0
    with lone_node("--data-dir", str(tmp_path / "data"), "--private", "--key-file", key) as node:
        narrow, fitting = (
            dayfly("token", "add", name, "--post", prefix, "--read", "a/", "--node", node.url).out.strip()
            for name, prefix in (("narrow", "a/b/"), ("fitting", "a/"))
        )
        with bridge(node, servers.url, "--token", narrow) as program:
            program.wait_for("a/#")
            assert "may post only under a/b/" in program.log.read_text()
            assert program.process.wait() == 1
        with bridge(node, servers.url, "--token", fitting) as program:
            program.wait_for("Ctrl-C")
            servers.publish("a", b"in")
            wait_until(lambda: list(Client(node.url, token=fitting).list()), "the message arrives")


@contextmanager
def closed_node(folder):
    """Yield a node with a key of its own, and a token that may only post and read under `a/`."""
    folder.mkdir()
    key = str(folder / "cluster.key")
    assert dayfly("keygen", "-o", key).code == 0
    options = "--data-dir", str(folder / "data"), "--private", "--key-file", key, "--cluster", "dayfly"
    with lone_node(*options) as node:
        added = dayfly("token", "add", "bridge", "--post", "a/", "--read", "a/", "--node", node.url)
        yield node, added.out.strip()


def warns_of_consumer(node, servers, *more):
    with bridge(node, servers.url, "--in", *more) as program:
        program.wait_for("Ctrl-C")
        return "another cluster key" in program.log.read_text()


def test_the_warning_of_a_shared_consumer_ignores_the_rights_of_the_token(servers, tmp_path):
    servers.stream()
    with closed_node(tmp_path / "one") as (one, its_token), closed_node(tmp_path / "two") as (two, token):
        assert not warns_of_consumer(one, servers, "--client-id", "shared", "--token", its_token)
        assert warns_of_consumer(two, servers, "--client-id", "shared", "--token", token)
        assert not warns_of_consumer(one, servers, "--client-id", "shared")


def test_a_bridge_does_not_take_messages_from_the_running_bridge_of_another_cluster(servers, tmp_path):
    servers.stream()
    with closed_node(tmp_path / "one") as (one, _), closed_node(tmp_path / "two") as (two, _):
        with bridge(one, servers.url, "--in") as first:
            first.wait_for("Ctrl-C")
            with bridge(two, servers.url, "--in") as second:
                assert second.process.wait(30) == 1
                assert "its own --client-id" in second.log.read_text()
        # After a change of the key, a cluster's bridges find their consumer like this.
        servers.publish("a.door", b"open")
        with bridge(two, servers.url, "--in"):
            wait_for_acks(servers)
            assert not warns_of_consumer(two, servers)


def test_a_consumer_that_an_earlier_release_made_with_a_limited_token_is_accepted(servers, tmp_path):
    servers.stream()
    with closed_node(tmp_path / "one") as (node, token):
        code = unpack(tmp_path / "old", "0.7.0")
        old = ("env", f"PYTHONPATH={code}", sys.executable, "-P", "-m", "dayfly")
        with running(*old, *words(node, servers.url, "--in", "--token", token)) as program:
            program.wait_for("Ctrl-C")
        assert not warns_of_consumer(node, servers, "--token", token)


def test_a_manifest_from_the_stream_is_skipped(node, servers):
    servers.stream()
    with bridge(node, servers.url, "--in") as program:
        program.wait_for("Ctrl-C")
        servers.publish("a", b"{}", {"Dayfly-Type": FILE_TYPE})
        servers.publish("a", b"next")
        wait_until(lambda: "next" in texts(node), "the next message arrives")
        assert texts(node) == ["next"]
        program.wait_for("it is a file, and the bridge carries only texts")


def test_a_wrong_set_up_gets_the_cause_and_the_fix(node, servers):
    assert "\nnats stream add A --subjects 'a,a.>' --discard new --defaults\n" in refusal(node, servers.url)
    servers.stream(subjects=["a.>"], retention="workqueue")
    assert "nats stream edit S --subjects 'a.>,a'" in refusal(node, servers.url)
    assert "is a work queue" in refusal(node, servers.url, "--in")
    assert "offers no TLS" in refusal(node, f"tls://{servers.hosts}")
    assert "--broker-password" in refusal(node, f"nats://me:hidden@{servers.hosts}")
    assert "--broker-password" in refusal(node, f"nats://hidden@{servers.hosts}")
    assert "cannot name a consumer" in refusal(node, servers.url, "--client-id", "a.b")
    ((port, server),) = servers.programs.items()
    server.process.kill()
    server.process.wait()
    assert "nothing listens there" in refusal(node, servers.url)
    with running("nats-server", "-a", "127.0.0.1", "-p", port, port=port):
        assert "JetStream is off" in refusal(node, servers.url)


@pytest.mark.parametrize(
    ("options", "login", "user"),
    [
        (("--user", "me", "--pass", "hidden"), {"user": "me", "password": "hidden"}, "me@"),
        (("--auth", "hidden"), {"token": "hidden"}, ""),
    ],
)
def test_a_login_over_tls(node, tmp_path, options, login, user):
    certificate, key = make_certificate(tmp_path)
    options += ("--tls", "--tlscert", certificate, "--tlskey", key)
    with nats_servers(
        tmp_path, *options, tls=ssl.create_default_context(cafile=certificate), **login
    ) as servers:
        servers.stream()
        url, trust = f"tls://{user}{servers.hosts}", ("--broker-ca", certificate)
        assert "check --broker-ca" in refusal(node, url, "--broker-password", "hidden")
        assert "refused the login" in refusal(node, url, *trust, "--broker-password", "hidden2")
        node.post("out", "a/1")
        with bridge(node, url, *trust, "--broker-password", "hidden"):
            wait_until(servers.count, "the record arrives")


def test_a_creds_file_logs_in(node, tmp_path):
    user = Key("user")
    config, jwt = operator_with(user)
    (tmp_path / "nats.conf").write_text(config)
    login = {"user_jwt_cb": jwt.encode, "signature_cb": lambda nonce: user.sign(nonce).encode()}
    creds = tmp_path / "user.creds"
    creds.touch(0o600)
    option = "--broker-password", f"file:{creds}"
    with nats_servers(tmp_path, "-c", tmp_path / "nats.conf", **login) as servers:
        servers.stream()
        node.post("out", "a/1")
        creds.write_text(CREDS.format(jwt=jwt, seed=user.seed), "utf-8-sig", newline="\r\n")
        with bridge(node, servers.url, *option) as program:
            program.wait_for("Ctrl-C")
            servers.publish("a", b"in")
            wait_until(lambda: servers.count() == len(texts(node)) == 2, "both arrive")
        assert ".creds file" in refusal(node, servers.url)
        stranger = CREDS.format(jwt=jwt, seed=Key("user").seed)
        assert "refused the .creds file" in refusal(node, servers.url, f"--broker-password={stranger}")
        creds.write_text(CREDS.format(jwt=jwt, seed="SUhidden"))
        assert "is incomplete" in refusal(node, servers.url, *option)


def test_a_subject_as_topic_gets_the_filter_to_type(node, servers):
    servers.stream(subjects=["orders.>", "other"])
    command = "bridge", servers.url, "--node", node.url, "--topic"
    for typed, meant in (
        ("orders.>", "'orders/+/#'"),
        ("orders.paid", "orders/paid"),
        ("missing.*", "missing/+"),
        ("orders/#", "'orders/+/#'"),
    ):
        done = dayfly(*command, typed)
        assert done.code == 1
        assert f"write --topic {meant}" in done.err
        assert "nats stream add" not in done.err
        assert "--topic other" not in done.err
    assert "--subjects shop%2Eexample" in dayfly(*command, "shop.example").err
    with running(*COMMAND, *command, "orders/*") as program:
        program.wait_for("Ctrl-C")
        program.wait_for("write --topic orders/+")


def test_a_repeated_text_is_carried_and_another_subject_is_not(node, servers):
    servers.stream(subjects=["a", "a.>", "b.>"])
    node.post_batch(["open", "closed", "open", "end"], "a/")
    with bridge(node, servers.url):
        assert stream_up_to(servers, b"end") == [b"open", b"closed", b"open", b"end"]
        servers.publish("b.x", b"other")
        wait_for_acks(servers)
    assert not list(Client(node.url).list(prefix="b/"))


def test_a_text_that_is_retracted_during_an_outage_is_not_sent(node, servers):
    servers.stream()
    ((port, server),) = servers.programs.items()
    client = Client(node.url)
    with bridge(node, servers.url, "--out") as program:
        program.wait_for("Ctrl-C")
        server.process.kill()
        server.process.wait()
        node.post("tried", "a/tried")
        program.wait_for("waiting to carry")
        node.post("living", "a/living")
        node.post("queued", "a/queued")
        # The bridge reads no further ahead than this, so the next record waits in the feed's socket.
        node.post("x" * 300_000, "a/large")
        node.post("unread", "a/unread")
        node.post("end", "a/end")
        for id in ("a/queued", "a/unread", "a/tried"):
            client.retract(id)
        with running(*server.process.args, port=port) as servers.programs[port]:
            assert [text[:6] for text in stream_up_to(servers, b"end")] == [b"living", b"xxxxxx", b"end"]
        program.wait_for("a/tried is skipped: it was retracted meanwhile (1 skipped so far)")


@pytest.mark.parametrize("restarts", [False, True])
def test_a_record_of_which_no_node_knows_is_still_sent(node, servers, restarts):
    servers.stream(max_msgs=1)
    node.post_batch(["first", "end"], "a/")
    with bridge(node, servers.url, "--out") as program:
        program.wait_for("is full")
        node.kill()
        if restarts:
            node.start().wait_ready()
            assert not texts(node)
        servers.stream("UPDATE")
        assert stream_up_to(servers, b"end") == [b"first", b"end"]


def test_a_clock_that_is_ahead_drops_no_record_that_the_node_still_has(node):
    node.post_batch(["1", "2", "3"], "a/")
    client = Client(node.url)
    batch = list(client.list(prefix="a/"))
    client.retract(batch[1].id)
    waiting = WaitingRecords(client, "a/", lambda: batch[-1].expires_at + 1)
    assert waiting.gone(batch, batch, is_retry=True) == [(batch[1], "it was retracted meanwhile")]


@contextmanager
def with_least_rights(folder, denied):
    """Provide a server, and the login of a user with the manual's rights except for `denied`."""
    page = (ROOT / "docs/reference/nats.md").read_text().replace("ORDERS", STREAM)
    allowed = ["a", "a.>", *re.findall(r"^\| publish to `(\$JS.*?)`", page, re.MULTILINE)]
    rights = {"publish": {"allow": allowed, "deny": [denied]}, "subscribe": "_INBOX.>"}
    admin = {"user": "admin", "password": "admin"}
    users = [admin, {"user": "me", "password": "hidden", "permissions": rights}]
    (folder / "nats.conf").write_text(json.dumps({"authorization": {"users": users}}, indent=1))
    with nats_servers(folder, "-c", folder / "nats.conf", **admin) as servers:
        servers.stream()
        yield servers, (f"nats://me@{servers.hosts}", "--broker-password", "hidden")


def test_a_denied_record_holds_up_no_other_once_it_has_expired(node, tmp_path):
    with with_least_rights(tmp_path, "a.Admin") as (servers, login), bridge(node, *login) as program:
        program.wait_for("Ctrl-C")
        Client(node.url).post("denied", id="a/Admin/1", ttl=10)
        program.wait_for("may not publish to a.Admin;")
        node.post("end", "a/eu/1")
        assert stream_up_to(servers, b"end") == [b"end"]
        program.wait_for("a/Admin/1 is skipped: it has expired meanwhile (1 skipped so far)")
        wait_for_acks(servers)


def test_a_missing_right_is_named_as_nats_spells_it(node, tmp_path):
    with with_least_rights(tmp_path, "$JS.API.STREAM.INFO.S") as (_, login):
        assert "may not publish to $JS.API.STREAM.INFO.S;" in refusal(node, *login)


def test_a_denied_acknowledgement_is_reported_until_it_is_allowed(node, tmp_path):
    with with_least_rights(tmp_path, "$JS.ACK.>") as (servers, login), bridge(node, *login) as program:
        program.wait_for("Ctrl-C")
        servers.publish("a", b"1")
        program.wait_for("may not publish to $JS.ACK.>;")
        servers.publish("a", b"2")
        wait_until(lambda: texts(node) == ["1", "2"], "both arrive")
        assert "again" not in program.log.read_text()
        config = tmp_path / "nats.conf"
        config.write_text(re.sub(r'"deny": [^]]*]', '"deny": ["b"]', config.read_text()))
        ((port, server),) = servers.programs.items()
        server.process.terminate()
        server.process.wait()
        with running(*server.process.args, port=port):
            program.wait_for("carrying from NATS again")


def test_a_large_record_passes_a_slow_uplink(node, servers):
    servers.stream()
    node.post("x" * 1_000_000, "a/large")
    with relay_to(*servers.programs) as relay:
        relay.bytes_per_s = 56_000
        with bridge(node, relay.url.replace("http", "nats"), "--out"):
            wait_until(lambda: relay.passed > 900_000, "the large record is under way")
            node.post("end", "a/end")
            assert len(stream_up_to(servers, b"end")) == 2
        assert relay.passed < 1_100_000


@pytest.mark.parametrize("vanishes", [f"CONSUMER.DELETE.{STREAM}.home", f"STREAM.DELETE.{STREAM}"])
def test_no_message_is_lost_when_the_consumer_vanishes(node, servers, vanishes):
    servers.stream()
    servers.publish("a", b"old")

    def take(text):
        """Wait for this record, and retract it, so that a repeat of its message is reported as skipped."""
        wait_until(lambda: text in texts(node), "the message arrives")
        wait_for_acks(servers)
        (record,) = Client(node.url).list(prefix="a/")
        Client(node.url).retract(record.id)

    with bridge(node, servers.url, "--in", "--client-id", "home") as earlier:
        earlier.wait_for("Ctrl-C")
        servers.publish("a", b"0")
        take("0")
    with bridge(node, servers.url, "--in", "--client-id", "home") as program:
        program.wait_for("Ctrl-C")
        for text in ("1", "2"):
            program.process.send_signal(signal.SIGSTOP)
            servers.api(vanishes)
            servers.stream()
            servers.publish("a", text.encode())
            program.process.send_signal(signal.SIGCONT)
            take(text)
        assert "skipped" not in program.log.read_text()


def test_a_message_that_awaits_its_redelivery_outlasts_the_consumer(node, servers):
    async def take_and_die(connection):
        other_bridge = await connection.jetstream().pull_subscribe_bind("home", STREAM)
        await other_bridge.fetch(timeout=30)

    servers.stream()
    with bridge(node, servers.url, "--in", "--client-id", "home") as program:
        program.wait_for("Ctrl-C")
        program.process.send_signal(signal.SIGSTOP)
        wait_until(lambda: not consumer(servers)["num_waiting"], "the bridge's pull has ended")
        servers.publish("a", b"1")
        servers.call(take_and_die)
        servers.publish("a", b"2")
        program.process.send_signal(signal.SIGCONT)
        wait_until(lambda: "2" in texts(node), "the later message arrives")
        servers.api(f"CONSUMER.DELETE.{STREAM}.home")
        wait_until(lambda: texts(node) == ["1", "2"], "the earlier message arrives", 30)


def publish_all(servers, payloads):
    async def publish(jetstream, rest):
        for text in rest:
            while True:
                with suppress(nats.errors.Error):
                    await jetstream.publish("a.in", text.encode(), headers={"Nats-Msg-Id": text})
                    break
                await asyncio.sleep(0.5)

    rest = iter(payloads)
    servers.call(lambda nc: asyncio.gather(*(publish(nc.jetstream(), rest) for _ in range(50))))


def test_each_record_arrives_once_although_the_leader_a_node_and_a_bridge_are_killed(tmp_path):
    count = 50_000 if os.environ.get("DAYFLY_TEST_LONG") else 800
    outgoing, incoming = ([f"{way} {n}" for n in range(count)] for way in ("out", "in"))
    with nats_servers(tmp_path, count=3) as servers, cluster() as nodes:
        first, second, third = nodes.start(3)
        servers.stream()
        # The bridge that survives begins with the server and the node that do not.
        leader = int(servers.info()["cluster"]["leader"])
        both = SimpleNamespace(url=f"{first.url},{second.url}")
        with (
            bridge(both, f"nats://127.0.0.1:{leader},{servers.hosts}") as survivor,
            bridge(second, servers.url) as victim,
        ):
            survivor.wait_for("Ctrl-C")
            victim.wait_for("Ctrl-C")
            for part, process in enumerate(
                (servers.programs[leader].process, first.process, victim.process, None)
            ):
                publish_all(servers, incoming[part::4])
                third.post_batch(outgoing[part::4], f"a/out/{part}-")
                if process is not None:
                    process.kill()
                    process.wait()
            wait_until(
                lambda: min(servers.count(), second.records, third.records) >= 2 * count, "all arrive", 200
            )
            wait_for_acks(servers)
            assert "skipped" not in survivor.log.read_text()
        once = Counter(outgoing + incoming)
        assert Counter(message.data.decode() for message in servers.messages()) == once
        assert Counter(texts(second)) == Counter(texts(third)) == once
