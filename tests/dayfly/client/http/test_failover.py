"""A client leaves a node that is frozen, full or isolated, and goes back when it is well."""

import asyncio
import io
import logging
import signal
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest

from dayfly.client import Client, NodeRefused, NodeUnreachable
from dayfly.client.files.folders import retract_indexes
from dayfly.client.http.health import PROBE_S, QUIET_S
from dayfly.client.transfer import FileTransfer
from tests.api.nodes import lone_node
from tests.dayfly.client.mock_node import mock_node
from tests.processes import ROOT, cluster, free_port, wait_until
from tests.relay import relay_to

# With this `timeout_s`, only a probe can end the wait for a silent node.
ENDLESS_S = 3600


@pytest.fixture
def node(shared_node):
    return shared_node()


@contextmanager
def frozen(node):
    node.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.signal(signal.SIGCONT)


def serving(client):
    with client.ask("GET", "/v1/node") as response:
        return response.address.node


def health(node):
    return node.ask("GET", "/readyz", prefer="health").headers["dayfly-health"]


@pytest.mark.heavy
@pytest.mark.also_https
def test_a_frozen_node_is_left_once_and_its_late_request_changes_nothing():
    """The relay hides the client's reset, as a proxy does, so the thawed node runs the request."""
    with cluster() as c, relay_to(c.start(3)[0].port) as relay:
        first, second, third = nodes = c.nodes
        client = Client(relay.url, second.url, third.url, timeout_s=ENDLESS_S)
        client.set("flag", "0", wait="all", wait_s=30)
        with frozen(first):
            for value in "123":
                client.set("flag", value)
            assert client.transport.health.order(client.addresses)[-1].node == relay.url
        wait_until(lambda: serving(client) == relay.url, "the client is back")

        def histories():
            return {"".join(record.raw for record in Client(each.url).history("flag")) for each in nodes}

        wait_until(lambda: histories() == {"3210"}, "all nodes have each value once, in order")


@pytest.mark.heavy
@pytest.mark.also_https
def test_a_thawed_node_skips_abandoned_requests(node):
    """Otherwise a value whose short life has ended on the other nodes would come back as the newest."""
    with lone_node() as first, ThreadPoolExecutor() as threads:
        clients = [Client(first.url, node.url, timeout_s=ENDLESS_S) for _ in ("kept", "new")]
        serving(clients[0])
        with frozen(first):
            list(threads.map(lambda client: client.set("brief", "x", ttl="10s"), clients))
        wait_until(lambda: first.get("/v1/node")["clients"]["connections_open"] == 1, "the others have ended")
        assert first.records == 0


@pytest.mark.heavy
@pytest.mark.also_https
def test_a_request_that_must_not_run_late_is_not_sent_to_a_frozen_node(node, monkeypatch):
    # If the second node missed its only probe too, the client would stay with the first one.
    monkeypatch.setattr("dayfly.client.http.health.PROBE_S", 6.0)
    with lone_node() as first, ThreadPoolExecutor() as threads:
        Client(first.url).set("kept", "1")
        with frozen(first):
            one, other = (Client(first.url, node.url, timeout_s=ENDLESS_S) for _ in range(2))
            retracting = threads.submit(one.retract_series, "kept")
            other.send(io.BytesIO(b"x"), id="past-frozen")
            retracting.result()
        assert [record.raw for record in Client(first.url).list()] == ["1"]


@pytest.mark.heavy
def test_once_sent_such_a_request_waits_for_the_thaw(node):
    with lone_node() as first, ThreadPoolExecutor() as threads, pytest.MonkeyPatch.context() as patch:
        patch.setattr("dayfly.client.http.health.NodeHealth.check_best", lambda *_, **__: None)
        client = Client(first.url, node.url)
        with frozen(first):
            client.transport.health.answered(client.addresses[0], "")  # as just before the freeze
            planning = threads.submit(client.schedule, "x", delay="1h", name="plan")
            with pytest.raises(TimeoutError):
                planning.result(QUIET_S + PROBE_S + 0.5)
        planning.result()
        assert [len([*Client(each.url).series(prefix="plan")]) for each in (first, node)] == [1, 0]


@pytest.mark.heavy
def test_a_node_that_drops_new_connections_is_left(node):
    # Linux drops a SYN while the queue of a listener is full.
    with (
        socket.create_server(("127.0.0.1", 0), backlog=0) as hole,
        socket.create_connection(hole.getsockname()),
    ):
        assert serving(Client(str(hole.getsockname()[1]), node.url, timeout_s=ENDLESS_S)) == node.url


@pytest.mark.heavy
@pytest.mark.usefixtures("patient_probes")
@pytest.mark.also_https
def test_a_slow_node_that_passes_probes_keeps_its_request(node):
    with ThreadPoolExecutor() as threads, mock_node() as slow:
        slow.may_answer.clear()
        asking = threads.submit(serving, Client(slow.url, node.url))
        wait_until(lambda: slow.probes >= 2, "two probes have passed")
        slow.may_answer.set()
        assert (asking.result(), len(slow.requests)) == (slow.url, 1)


@pytest.mark.heavy
@pytest.mark.also_https
def test_a_client_with_one_address_waits_without_a_probe():
    with mock_node() as silent:
        silent.may_answer.clear()
        with pytest.raises(NodeUnreachable, match="timed out"):
            serving(Client(silent.url, timeout_s=QUIET_S + 0.3))
        wait_until(lambda: silent.requests, "the request has arrived")
        assert (silent.probes, len(silent.requests)) == (0, 1)


@pytest.mark.heavy
@pytest.mark.usefixtures("patient_probes")
@pytest.mark.also_https
def test_a_client_reads_what_a_full_node_could_not_take(node):
    with lone_node("--records-max", "1000") as full:
        assert health(full) == "ok"
        full.ask("POST", "/v1/records", '{"raw": "x"}\n' * 1000, content_type="application/x-ndjson")
        wait_until(lambda: health(full) == "full", "the node says that it is full")
        client = Client(full.url, node.url)
        client.post("x", id="k/1")
        assert client.get("k/1").raw == Client(full.url, node.url).get("k/1").raw == "x"


@pytest.mark.heavy
@pytest.mark.usefixtures("patient_probes")
def test_an_isolated_node_is_left_unless_it_is_the_last(node):
    with cluster() as c:
        last, dead = c.start(2)
        dead.kill()
        wait_until(lambda: health(last) == "isolated", "the node misses its peer")
        assert last.ask("GET", "/readyz").status == 200
        assert not Client(last.url, node.url).post("x", id="moved").warning
        assert Client(node.url).get("moved").raw == "x"
        Client(last.url, node.url).expect("job", "1h")
        assert [len([*Client(each.url).checks()]) for each in (last, node)] == [0, 1]
        survivor = Client(last.url, dead.url)
        assert "has lost its peers" in survivor.post("y", id="stays").warning
        assert survivor.get("stays").raw == "y"


@pytest.mark.heavy
@pytest.mark.also_https
def test_a_list_goes_on_when_its_node_freezes_between_two_pages(node):
    with lone_node() as first:
        for each in (first, node):
            each.post_batch(["x"] * 1100, "listed/")
        records = Client(first.url, node.url, timeout_s=ENDLESS_S).list(prefix="listed/")
        ids = [next(records).id]
        with frozen(first):
            ids += [record.id for record in records]
    assert ids == [f"listed/{number}" for number in range(1100)]


@pytest.mark.heavy
@pytest.mark.usefixtures("patient_probes")
@pytest.mark.also_https
def test_calls_avoid_a_node_that_a_watch_has_found_silent(node):
    with lone_node() as first:
        first.post("first", "found/1")
        node.post("second", "found/2")
        client = Client(first.url, node.url)
        with client.watch(since="all", prefix="found/") as watch:
            assert watch.next(30).raw == "first"
            with frozen(first):
                assert watch.next(30).raw == "second"
                assert client.transport.health.order(client.addresses)[0].node == node.url


@pytest.mark.heavy
@pytest.mark.parametrize("method", ["GET", "POST"])
def test_a_silent_node_is_left_although_the_other_answers_probes_slowly(monkeypatch, method):
    monkeypatch.setattr("dayfly.client.http.health.PROBE_S", 0.35)
    monkeypatch.setattr("dayfly.client.http.patient_socket.QUIET_S", 0.2)
    with socket.create_server(("127.0.0.1", 0)) as silent, mock_node() as far:
        far.probe_s = 0.4
        client = Client(str(silent.getsockname()[1]), far.url, timeout_s=ENDLESS_S)
        with client.ask(method, "/") as response:
            assert response.address.node == far.url


def test_a_full_node_is_left_although_all_probes_are_slow(monkeypatch):
    monkeypatch.setattr("dayfly.client.http.health.PROBE_S", 0.35)
    monkeypatch.setattr("dayfly.client.http.health.PROBE_STEP_S", 60)
    with mock_node(200, {"dayfly-health": "full"}) as full, mock_node() as far:
        full.probe_s = 15
        far.probe_s = 0.5
        assert serving(Client(full.url, far.url)) == far.url


@pytest.mark.parametrize(
    ("first_word", "second_word", "reader", "writer"),
    [
        ("behind", "ok", 1, 0),
        ("behind", "behind", 0, 0),
        ("behind", "isolated", 0, 0),
        ("isolated", "behind", 1, 1),
    ],
)
def test_a_node_that_is_behind_loses_only_reads_and_only_to_a_better_one(
    first_word, second_word, reader, writer
):
    with (
        mock_node(200, {"dayfly-health": first_word}) as first,
        mock_node(200, {"dayfly-health": second_word}) as second,
    ):
        urls = first.url, second.url
        client = Client(*urls)
        # The later requests go by what the client has learnt from the first.
        for method in ["GET", "POST", "GET", "PUT", "DELETE"]:
            for each in (client, Client(*urls)):
                with each.ask(method, "/") as response:
                    assert response.address.node == urls[reader if method == "GET" else writer], method
        transfer = FileTransfer(client.addresses, 60, None, client.transport)
        assert transfer.retry(lambda: transfer.address.node) == urls[writer]
        assert transfer.retry(lambda: transfer.address.node, is_read=True) == urls[reader]


@pytest.mark.parametrize("status", [200, 404])
@pytest.mark.parametrize(("second_word", "warnings"), [("behind", 1), ("ok", 0)])
def test_records_from_a_node_that_is_behind_come_with_a_warning(status, second_word, warnings):
    headers = {
        "ok": {"dayfly-health": "ok"},
        "behind": {"dayfly-health": "behind", "dayfly-incomplete": "behind"},
    }
    with mock_node(status, headers["behind"]) as first, mock_node(status, headers[second_word]) as second:
        client, warned = Client(first.url, second.url), []
        client.transport.warn = warned.append
        with suppress(NodeRefused), client.ask("GET", "/v1/series/a"):
            pass
        assert client.transport.was_incomplete == bool(warnings)
        text = "is behind, so its answer may be outdated; see dayfly doctor"
        assert [text in each for each in warned] == [True] * warnings


@pytest.mark.parametrize(("second_word", "asked"), [("ok", 1), ("behind", 0)])
def test_a_folders_indexes_are_retracted_where_it_was_listed(second_word, asked):
    with (
        mock_node(200, {"dayfly-health": "behind"}) as first,
        mock_node(200, {"dayfly-health": second_word}) as second,
    ):
        first.answer, second.answer = lambda _: b'{"indexes":0}', lambda _: b'{"indexes":1}'
        client = Client(first.url, second.url)
        serving(client)
        assert retract_indexes(client, "site/", {}).indexes == asked


def test_each_change_of_a_node_is_logged_once_without_secrets(caplog):
    caplog.set_level("INFO", "dayfly.client")
    with mock_node() as mock:
        client = Client(f"{mock.url}?auth=secret", token="secret")
        for status, word in [(200, "ok"), (502, "ok"), (200, "full"), (200, "ok")]:
            mock.status = status
            mock.headers = {"dayfly-health": word}
            for _ in range(2):
                with suppress(NodeRefused):
                    serving(client)
    assert [(each.levelname, each.message) for each in caplog.records if mock.url in each.message] == [
        ("WARNING", f"{mock.url} has failed: HTTP status 502"),
        ("WARNING", f"{mock.url} is unhealthy: full"),
        ("INFO", f"{mock.url} is back"),
    ]


def test_the_clients_of_a_process_log_each_outage_once(caplog):
    """Otherwise a handler behind a `QueueHandler` would post its own clients' warnings for ever."""
    with mock_node() as mock:
        for status in (502, 502, 200, 502, 502):
            mock.status = status
            with suppress(NodeRefused):
                serving(Client(mock.url))
    assert caplog.text.count(f"{mock.url} has failed") == 2


def test_a_node_that_stops_during_the_handshake_is_not_said_to_use_plain_http():
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as threads:
        asking = threads.submit(serving, Client(f"https://127.0.0.1:{listener.getsockname()[1]}"))
        with listener.accept()[0] as connection:
            connection.shutdown(socket.SHUT_WR)
            with pytest.raises(NodeUnreachable, match="closed the connection during the TLS handshake"):
                asking.result()


@pytest.mark.also_https
def test_a_server_whose_responses_all_break_off_is_logged_once(caplog):
    with mock_node(200, {"transfer-encoding": "chunked", "connection": "close"}) as mock:
        for _ in range(3):
            with pytest.raises(NodeUnreachable):
                Client(mock.url).post("x")
    assert caplog.text.count(f"{mock.url} has failed: its response broke off") == 1


def test_a_log_handler_can_post_while_its_own_requests_change_a_node(monkeypatch):
    sent = []

    class Posting(logging.Handler):
        def emit(self, line):
            if first.url in line.getMessage():
                for status in (200, 502):
                    first.status = status
                    sent.append(serving(Client(first.url, second.url)))

    with mock_node(502) as first, mock_node() as second:
        monkeypatch.setattr(logging.getLogger("dayfly.client"), "handlers", [Posting()])
        assert serving(Client(first.url, second.url)) == second.url
    assert sent == [first.url, second.url]


def test_a_log_handler_that_raises_does_not_stop_a_failover(monkeypatch):
    class InLoop(logging.Handler):
        def emit(self, line):
            asyncio.get_running_loop()

    monkeypatch.setattr(logging.getLogger("dayfly.client"), "handlers", [InLoop()])
    with mock_node() as mock:
        assert serving(Client(str(free_port()), mock.url)) == mock.url


@pytest.mark.heavy
def test_a_script_without_logging_prints_no_failure_but_still_an_outdated_answer():
    program = "import dayfly, sys; dayfly.Client(*sys.argv[1:]).show('/')"
    with mock_node(200, {"dayfly-incomplete": "full"}) as mock:
        line = [sys.executable, "-c", program, str(free_port()), mock.url]
        (warning,) = subprocess.run(line, cwd=ROOT, capture_output=True, text=True).stderr.splitlines()
    assert "may be outdated" in warning


@pytest.mark.also_https
def test_closing_a_watch_before_its_answer_blames_no_node(caplog):
    with mock_node() as mock:
        mock.may_answer.clear()
        before = set(threading.enumerate())
        with Client(mock.url).watch(since="all") as watch:
            watch.next(0)
            wait_until(lambda: mock.requests, "the request has arrived")
            (reader,) = (each for each in set(threading.enumerate()) - before if each.name == "dayfly watch")
        reader.join(30)
        assert not reader.is_alive()
    assert mock.url not in caplog.text
