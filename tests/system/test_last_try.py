"""A node without a data directory is stopped while a target lacks files."""

import re
import signal
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from dayfly import Client, run_node
from tests.files import put
from tests.processes import cluster, wait_until

LOST = "a target lacks files that no node will send it"


class Form(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        text = re.search(rb"\r\n\r\n(.*?)\r\n--", body, re.DOTALL)[1].decode()
        status = self.server.answer(text)
        self.server.tried.append(text)
        if status == 200:
            self.server.stored.append(text)
        self.send_response(status)
        self.end_headers()

    def log_message(self, *arguments):
        pass


@pytest.fixture
def target():
    """Yield a server that refuses all forms, until its `answer` is replaced."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Form) as server:
        server.tried, server.stored, server.answer = [], [], lambda text: 403
        server.url = f"http://127.0.0.1:{server.server_port}/"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@contextmanager
def node_that_owes(target, names, *options, constants=None):
    """Yield a lone node whose attempt has failed for each name."""
    with cluster() as nodes:
        nodes.constants |= constants or {}
        node = nodes.add("--target", target.url, *options).wait_ready()
        for name in names:
            put(node, name, name.encode())
        wait_until(lambda: set(target.tried) == set(names), "each file was tried")
        yield node


def stop(node):
    node.signal(signal.SIGTERM)
    return node.process.wait(timeout=60)


def test_a_target_that_works_again_gets_all_versions_at_the_stop(target):
    with node_that_owes(target, ["a", "b"]) as node:
        put(node, "a?version=1", b"newer")
        target.answer = lambda text: 200
        assert stop(node) == 0
    assert sorted(target.stored) == ["a", "b", "newer"]
    assert target.stored.index("a") < target.stored.index("newer")


def test_files_that_the_target_refuses_fail_the_stop_and_cost_no_other(target):
    with node_that_owes(target, ["a", "b", "c", "d", "good"]) as node:
        target.answer = lambda text: 200 if text == "good" else 415
        assert stop(node) == 1
        assert LOST in node.log.read_text()
    assert target.stored == ["good"]


@pytest.mark.heavy
def test_a_target_that_is_down_is_not_tried_with_every_file(target):
    names = [f"file-{number}" for number in range(40)]
    with node_that_owes(target, names) as node:
        target.answer = lambda text: 503
        assert stop(node) == 1  # Forty attempts would take longer than this waits.


@pytest.mark.heavy
def test_a_target_that_never_answers_fails_the_stop(target):
    over = threading.Event()
    with node_that_owes(target, ["a"], constants={"node.apps.files.targets.last_try.ANSWER_S": 1.0}) as node:
        target.answer = lambda text: over.wait() and 403
        try:
            assert stop(node) == 1
        finally:
            over.set()
        assert LOST in node.log.read_text()


@pytest.mark.heavy
def test_an_attempt_from_before_the_stop_that_times_out_is_not_the_last_try(target):
    hangs, over = threading.Event(), threading.Event()
    target.answer = lambda text: hangs.set() or (over.wait() and 403)
    with cluster() as nodes:
        nodes.constants["node.apps.files.targets.queues.TARGET_SILENCE_S"] = 3.0
        node = nodes.add("--target", target.url).wait_ready()
        try:
            put(node, "a", b"a")
            wait_until(hangs.is_set, "the target has read the file")
            target.answer = lambda text: over.wait(0.5) or 200  # A stop that has given up is over by then.
            assert stop(node) == 0
        finally:
            over.set()
    assert target.stored == ["a"]


@pytest.mark.heavy
def test_a_node_with_a_data_directory_leaves_its_files_for_the_next_start(target, tmp_path):
    with node_that_owes(target, ["a"], "--data-dir", str(tmp_path)) as node:
        assert stop(node) == 0


def test_the_block_of_run_node_ends_with_a_last_try(target, tmp_path, monkeypatch):
    monkeypatch.setattr("node.apps.files.targets.backlog.retry_pause_s", lambda failures: 3_600.0)
    (path := tmp_path / "a").write_text("a")
    with run_node(target=[target.url]) as node, Client(node.url) as client:
        client.send(path)
        wait_until(lambda: target.tried, "the file was tried")
        target.answer = lambda text: 200
    assert target.stored == ["a"]
