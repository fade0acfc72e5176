"""A node that is still copying the records of its peers does not answer as if it had them all."""

import hashlib
import json
import signal
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from dayfly import Client, NodeRefused
from tests.dayfly.commands import dayfly
from tests.processes import cluster, free_port, wait_until
from tests.system.copying import NO_HOLDS, copying_pair
from tests.system.durable import wait_answers

pytestmark = pytest.mark.heavy

COMPLETE_READS = (
    *("/listAllRecentData?", "/v1/records?", "/v1/records?since=1h&", "/v1/records?before=now&"),
    *(
        "/v1/records?before=0123456789ab.1.0&",
        "/v1/files?",
        "/v1/folders/notes/?",
        "/v1/jobs?",
        "/v1/topics?",
    ),
    *("/v1/series?", "/v1/series/home/door?", "/v1/series/home/door?history=1&", "/v1/plots/home/door?"),
    *("/v1/checks?", "/v1/pauses?", "/home/door?"),
    *("/alerts/json?poll=1&", "/alerts/sse?poll=1&since=1h&", "/alerts/raw?poll=1&since=latest&"),
)


def old_post(id, raw):
    return json.dumps({"id": id, "raw": raw, "signature": hashlib.md5(raw.encode()).hexdigest()})


@pytest.fixture(scope="module")
def pair():
    with copying_pair() as nodes:
        yield nodes


@pytest.mark.parametrize("target", COMPLETE_READS)
def test_a_list_a_poll_or_a_value_is_refused_unless_a_part_will_do(pair, target):
    _, node = pair
    refused = node.ask("GET", target)
    assert (refused.status, refused.headers["retry-after"]) == (503, "1")
    assert b"?partial=1" in refused.body
    assert node.ask("GET", f"{target}partial=1", prefer="caught-up").status == 200


def test_what_the_copy_cannot_falsify_is_served(pair):
    _, node = pair
    cursor = node.get("/v1/records?since=now")["next"]
    id = node.ask("POST", "/alerts", "first").json()["id"]
    assert node.ask("POST", "/alerts", "second").status == 200
    assert node.ask("POST", "/postNewData", old_post("own", "text")).status == 200
    page = node.get(f"/v1/records?since={cursor}")
    assert [record["raw"] for record in page["records"]] == ["first", "second", "text"]
    assert node.get(f"/v1/records?before={page['next']}&limit=1")["records"][0]["raw"] == "second"
    assert node.ask("GET", f"/alerts/raw?poll=1&since={id}").body == b"second\n"
    assert node.get("/v1/records/own")["raw"] == "text"
    assert node.ask("GET", "/v1/files/held.txt?exact=1").body == b"bytes"
    assert [node.ask("GET", f"/v1/records/none{query}").status for query in ("", "?partial=1")] == [503, 404]


@pytest.mark.parametrize("since", ["", "&since=1h"])
def test_an_iphone_gets_a_message_that_the_node_holds_and_no_empty_answer_for_another(pair, since):
    peer, node = pair
    held = peer.ask("GET", "/alerts/json?poll=1&message=disk%20full").json()
    assert node.ask("GET", f"/alerts/json?poll=1&id={held['id']}{since}").json() == held
    for target in (f"/alerts/json?poll=1&id={'0' * 12}", f"/others/json?poll=1&id={held['id']}"):
        refused = node.ask("GET", target + since)
        assert (refused.status, refused.headers["retry-after"]) == (503, "1")


def test_a_poll_for_a_held_message_does_not_wait_through_the_first_seconds():
    with copying_pair(holds={"api.routes.catching_up.READ_HOLD_S": 3_600}) as (peer, node):
        held = peer.ask("GET", "/alerts/json?poll=1").json()
        assert node.ask("GET", f"/alerts/json?poll=1&id={held['id']}").json() == held


def test_a_value_that_was_stamped_since_the_start_is_served(pair):
    _, node = pair
    node.ask("PUT", "/v1/series/home/temp", "21")
    assert node.get("/v1/series/home/temp")["raw"] == "21"
    assert dayfly("get", "home/temp", "--node", node.url).out == "21"
    assert node.ask("GET", "/v1/series/home/temp?history=1").status == 503


def test_the_client_lists_elsewhere_and_watches_here(pair):
    peer, node = pair
    with pytest.raises(NodeRefused, match="still copying"):
        list(Client(node.url, timeout_s=1).list())
    assert Client(node.url, peer.url).newest("home/door").raw == "open"
    with Client(node.url).watch(prefix="watched/") as watch:
        node.post("news", "watched/1")
        assert next(watch).raw == "news"


def test_a_watch_of_values_says_that_it_waits_for_the_copy(pair):
    _, node = pair
    told = []
    with Client(node.url).watch_values("home/") as watch:
        watch.report = told.append
        wait_until(lambda: watch.next(0) is None and told, "the watch reports its wait")
    assert f"{node.url} is still copying" in told[0]


def test_a_restarted_node_knows_what_has_happened_meanwhile(tmp_path):
    address = f"127.0.0.1:{free_port()}"
    with cluster() as c, ThreadPoolExecutor(7) as pool:
        # However busy the machine is, the copy ends within the holds.
        c.constants = dict.fromkeys(NO_HOLDS, 60)
        a = c.add("--peer", address, multicast=False).wait_ready()
        a.ask("PUT", "/v1/series/home/door", "open")
        b = c.add("--join", address, "--data-dir", str(tmp_path), multicast=False).wait_ready()
        b.post("This waits for the disk.")
        b.kill()
        a.ask("PUT", "/v1/series/home/door", "locked")
        a.post("paid", "order-7")
        a.ask("POST", "/alerts", "disk full")
        a.signal(signal.SIGSTOP)
        wait_answers(b.start())
        line = json.dumps({"id": "order-7", "raw": "refunded"})
        asked = [
            pool.submit(b.ask, "GET", "/v1/series/home/door"),
            pool.submit(b.ask, "GET", "/alerts/raw?poll=1"),
            pool.submit(b.ask, "POST", "/listAllRecentData"),
            pool.submit(b.ask, "POST", "/v1/jobs", '{"resource_id": "7", "file_path": "none.mp4"}'),
            pool.submit(b.ask, "POST", "/postNewData", old_post("order-7", "refunded")),
            pool.submit(b.ask, "PUT", "/v1/records/order-7", "refunded"),
            pool.submit(b.ask, "POST", "/v1/records", line, content_type="application/x-ndjson"),
        ]
        # Posts without an id do not wait.
        assert [b.ask(*post.split(), "x").status for post in ("POST /v1/records", "PUT /v1/series/n")] == [
            201
        ] * 2
        a.signal(signal.SIGCONT)
        value, poll, listing, job, *posts, batch = (each.result() for each in asked)
        assert (value.json()["raw"], poll.body) == ("locked", b"disk full\n")
        assert job.json()["code"] == "not-found"
        assert "paid" in [record["raw"] for record in listing.json()["data_list"]]
        assert [*(post.status for post in posts), batch.json()["status"]] == [409] * 3


def test_the_last_survivor_serves_what_it_holds(tmp_path):
    with cluster("--data-dir", str(tmp_path)) as c, socket.create_server(("127.0.0.1", 0)) as silent:
        first = c.add(multicast=False).wait_ready()
        first.ask("PUT", "/v1/series/home/door", "open")
        first.kill()
        c.constants = dict.fromkeys(NO_HOLDS, 0.5)
        node = c.add(
            "--join", f"127.0.0.1:{silent.getsockname()[1]}", "--join-timeout", "5m", multicast=False
        )
        wait_answers(node)
        assert [record["raw"] for record in node.listing()] == ["open"]
        assert [record.raw for record in Client(node.url).list()] == ["open"]
        assert dayfly("get", "home/door", "--node", node.url).out == "open"
        assert not node.answers


def test_two_linked_survivors_serve_once_they_have_copied_from_each_other(tmp_path):
    address = f"127.0.0.1:{free_port()}"
    with cluster() as c, socket.create_server(("127.0.0.1", 0)) as silent:
        disk = "--data-dir", str(tmp_path / "a"), "--peer", address
        first = c.add(*disk, multicast=False).wait_ready()
        second = c.add("--data-dir", str(tmp_path / "b"), "--join", address, multicast=False).wait_ready()
        second.post("This waits for the disk.")
        second.kill()
        first.ask("PUT", "/v1/series/home/door", "locked")
        first.kill()
        c.constants = dict.fromkeys(NO_HOLDS, 0.5)
        join = "--join", f"127.0.0.1:{silent.getsockname()[1]}", "--join-timeout", "5m"
        wait_answers(c.add(*disk, *join, multicast=False))
        node = c.add("--data-dir", str(tmp_path / "b"), *join, multicast=False)
        wait_answers(node)
        for path in ("/v1/series/home/door", "/v1/records"):
            wait_until(lambda path=path: b"locked" in node.ask("GET", path).body, f"{path} is served")
        assert not node.answers
