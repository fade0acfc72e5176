"""Test `?wait=all` with real processes: only nodes that hold the record are counted."""

import signal
import threading

import pytest

from tests.processes import Answer, NodeProcess, cluster, wait_until


def reach(answer: Answer) -> tuple[int, int, int]:
    """Return the status of an answer, the number of nodes that hold the record, and the number of all
    nodes."""
    told = answer.json()["reach"]
    return answer.status, told["ok"], told["of"]


@pytest.mark.heavy
def test_four_of_four_hold_it_and_a_full_store_is_not_counted() -> None:
    """If the answer says that all nodes hold a record, they do. This is also true for batches, and for eight
    clients at the same time."""
    with cluster() as c:
        nodes = c.start(4)
        names = [_name(node) for node in nodes]
        for number in range(12):
            answer = nodes[number % 4].ask("PUT", f"/v1/records/{number}?wait=all&timeout=60s", "raw")
            assert reach(answer) == (201, 4, 4)
            peers = answer.json()["reach"]["peers"]
            assert {p["name"] for p in peers} == set(names) - {names[number % 4]}
            assert 0 < peers[0]["ms"] <= peers[1]["ms"] <= peers[2]["ms"] < answer.json()["reach"]["ms"] + 1
            for node in nodes:
                assert node.ask("GET", f"/v1/records/{number}").status == 200
        body = "\n".join(f'{{"raw": "{"x" * 100}", "id": "b{n}"}}' for n in range(1000))
        batch = nodes[0].ask(
            "POST", "/v1/records?wait=all&timeout=60s", body, content_type="application/x-ndjson"
        )
        assert batch.body.count(b'"reach":{"ok":4,"of":4') == 1000
        assert b'"peers"' not in batch.body
        assert [n.records for n in nodes] == [1012] * 4
        answers: list[Answer] = []

        def client(number: int) -> None:
            for turn in range(10):
                path = f"/v1/records/{number}-{turn}?wait=all&timeout=60s"
                answers.append(nodes[number % 4].ask("PUT", path, "raw"))

        threads = [threading.Thread(target=client, args=(n,)) for n in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(60)
        assert [reach(a) for a in answers] == [(201, 4, 4)] * 80

        full = c.add("--records-max", "1")
        wait_until(
            lambda: len(nodes[0].peers) == 4 and full.records == 1,
            "the fifth node is linked, and its store is full",
        )
        assert reach(nodes[0].ask("PUT", "/v1/records/last?wait=all&timeout=3s", "raw")) == (202, 4, 5)
        assert full.ask("GET", "/v1/records/last").status == 404


@pytest.mark.heavy
def test_a_node_killed_or_stopped_during_the_wait_is_counted_for_what_it_holds() -> None:
    """A stopped node is not counted, because it has not confirmed the record. When it continues, it is
    counted. If it is killed later, it is not counted any more."""
    with cluster() as c:
        nodes = c.start(4)
        first, stopped, killed = nodes[0], nodes[1], nodes[2]
        alive = {_name(stopped), _name(nodes[3])}
        # A link ends six seconds after its last message, and this one must last through three posts.
        assert reach(first.ask("PUT", "/v1/records/all?wait=all&timeout=60s", "raw")) == (201, 4, 4)
        stopped.signal(signal.SIGSTOP)
        assert reach(first.ask("PUT", "/v1/records/a?wait=all&timeout=3s", "raw")) == (202, 3, 4)
        assert reach(first.ask("PUT", "/v1/records/b?wait=3&timeout=60s", "raw")) == (201, 3, 4)

        answers: list[Answer] = []
        waiting = _post(first, "/v1/records/c?wait=all&timeout=15s", answers)
        wait_until(lambda: killed.ask("GET", "/v1/records/c").status == 200, "the third node has the record")
        killed.kill()
        wait_until(lambda: len(first.peers) == 2, "the others have noticed that the node is dead")
        stopped.signal(signal.SIGCONT)
        wait_until(
            lambda: stopped.ask("GET", "/v1/records/c").status == 200, "the second node has the record"
        )
        assert not answers, "one of four nodes is dead, so the answer cannot be four"
        waiting.join(60)
        assert reach(answers[0]) == (202, 3, 4)
        told = answers[0].json()["reach"]["peers"]
        assert {p["name"] for p in told} == alive, "the killed node is not listed any more"
        assert reach(first.ask("PUT", "/v1/records/d?wait=all&timeout=60s", "raw")) == (201, 3, 3)

        stopped.signal(signal.SIGSTOP)
        waiting = _post(first, "/v1/records/e?wait=all&timeout=60s", answers)
        wait_until(lambda: first.ask("GET", "/v1/records/e").status == 200, "the record is stored")
        first.signal(signal.SIGTERM)
        waiting.join(60)
        assert reach(answers[1]) in ((202, 1, 3), (202, 2, 3)), (
            "waiting clients get an answer before the node ends"
        )
        assert first.process is not None
        assert first.process.wait(60) == 0


def _name(node: NodeProcess) -> str:
    return str(node.get("/v1/node")["name"])


def _post(node: NodeProcess, path: str, answers: list[Answer]) -> threading.Thread:
    """Post in another thread, which adds the answer to `answers`."""
    thread = threading.Thread(target=lambda: answers.append(node.ask("PUT", path, "raw")))
    thread.start()
    return thread


@pytest.mark.heavy
def test_above_the_full_mesh_only_a_receipt_beyond_the_limit_is_too_low_and_the_log_says_so() -> None:
    with cluster("--mesh-max", "4") as c:
        c.constants["cluster.broadcast.confirmations.ONWARD_DIGESTS_MAX"] = 256
        nodes = [c.add() for _ in range(5)]
        wait_until(lambda: all(n.answers for n in nodes), "all are ready")
        node, path = nodes[0], "/v1/records?wait=all&timeout="

        def is_confirmed_by_echo() -> bool:
            told = node.ask("POST", f"{path}1s", "raw").json()["reach"]
            return (told["ok"], told.get("scope")) == (5, "tree")

        def confirmed(count: int, timeout: str) -> int:
            body = '{"raw": "x"}\n' * count
            answer = node.ask("POST", path + timeout, body, content_type="application/x-ndjson")
            return answer.body.count(b'"reach":{"ok":5,"of":5')

        wait_until(is_confirmed_by_echo, "the nodes have partial views")
        assert [confirmed(200, "60s") for _ in range(8)] == [200] * 8
        assert "too few nodes" not in node.log.read_text()
        assert confirmed(2_000, "3s") < 2_000
        node.wait_logged("a receipt may count too few nodes")
