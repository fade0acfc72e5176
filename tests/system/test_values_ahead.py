"""A name whose value lies ahead of the clock holds up no other, and gets no false receipt."""

import json
import signal
from contextlib import contextmanager
from functools import partial
from io import BytesIO

import pytest

from dayfly import Client, NodeRefused
from tests.dayfly.commands import dayfly
from tests.processes import cluster
from tests.system.offset_clock import offset_time_ns

pytestmark = pytest.mark.heavy

HOUR_S = 3_600
NAME = "home/door"
SERIES = {"series": "door"}


@contextmanager
def after_a_clock_was_ahead(tmp_path, ahead_s, name=NAME):
    """Yield a cluster whose node has set `name` that far ahead, and has restarted with the right time."""
    offset = tmp_path / "offset"
    offset.write_text(str(ahead_s))
    with cluster() as c:
        c.constants["time.time_ns"] = partial(offset_time_ns, offset)
        node = c.add("--data-dir", str(tmp_path / "data")).wait_ready()
        assert node.ask("PUT", f"/v1/series/{name}", "open").status == 201
        node.kill()
        offset.write_text("0")
        node.start().wait_ready()
        yield c


def post_lines(nodes, *lines):
    stdin = "".join(json.dumps(line) + "\n" for line in lines).encode()
    return dayfly("post", "--lines", "--json", stdin=stdin, DAYFLY_NODE=",".join(node.url for node in nodes))


def test_a_refused_name_holds_up_no_later_line(tmp_path):
    value = {"id": "home/1", "raw": "shut", "attributes": SERIES}
    with after_a_clock_was_ahead(tmp_path, 25 * HOUR_S) as c:
        (node,) = c.nodes
        result = post_lines([node], value, *({"id": f"line/{n}", "raw": "x"} for n in range(600)))
        assert result.code == 1
        assert f"line 1 is skipped: the last value of {NAME}" in result.err
        assert "waiting" not in result.err
        assert len(list(Client(node.url).list(prefix="line/"))) == 600

        c.add()
        c.wait_linked()
        assert post_lines(c.nodes, value).code == 0  # The other node lacks the value that is ahead.


def test_a_refused_name_holds_up_no_later_batch(tmp_path, monkeypatch):
    monkeypatch.setattr("dayfly.client.record_batches.BATCH_RECORDS_MAX", 2)
    ids = ["home/1", "shed/1", "shed/2", "home/2", "shed/3"]
    with after_a_clock_was_ahead(tmp_path, 25 * HOUR_S) as c:
        with pytest.raises(NodeRefused, match=r"texts\[0\]: the last value of") as caught:
            Client(c.nodes[0].url).post_many(["shut"] * 5, ids=ids, attributes=SERIES)
        assert caught.value.code == "wrong-clock"
        assert [each.id for each in caught.value.receipts if each] == ["shed/1", "shed/2", "shed/3"]

        c.add()
        c.wait_linked()
        assert len(Client(*(n.url for n in c.nodes)).post_many(["shut"] * 5, ids=ids, attributes=SERIES)) == 5


@pytest.mark.parametrize("name", [NAME, NAME.ljust(256, "r")], ids=["short", "long"])
def test_a_node_that_keeps_a_value_ahead_does_not_confirm_the_retraction_of_its_name(tmp_path, name):
    with after_a_clock_was_ahead(tmp_path, HOUR_S, name) as c:
        c.add()
        c.wait_linked()
        origin, peer = c.nodes
        assert origin.ask("PUT", f"/v1/series/{name}?wait=all&timeout=0.5", "shut").status == 202
        assert peer.ask("DELETE", "/v1/series/home/other?wait=all&timeout=20").status == 200
        assert peer.ask("DELETE", f"/v1/series/{name}?wait=all&timeout=2").status == 202
        assert origin.ask("GET", f"/v1/series/{name}").status == 200
        for node in (origin, peer):
            assert node.ask("DELETE", f"/v1/series/{name}?wait=all&timeout=20").status == 200
            assert origin.ask("GET", f"/v1/series/{name}").status == 404


def test_a_withheld_receipt_does_not_fail_the_stop_of_a_node_without_a_disk(tmp_path):
    with after_a_clock_was_ahead(tmp_path, HOUR_S) as c:
        peer = c.add()
        c.wait_linked()
        assert peer.ask("DELETE", f"/v1/series/{NAME}").status == 200
        peer.signal(signal.SIGTERM)
        assert peer.process.wait(30) == 0


def test_the_command_says_how_to_end_a_value_that_lies_ahead_on_another_node(tmp_path):
    def retract(node, timeout):
        return dayfly("retract", NAME, "--wait", "all", "--timeout", timeout, "--node", node.url)

    with after_a_clock_was_ahead(tmp_path, HOUR_S) as c:
        c.add()
        c.wait_linked()
        origin, peer = c.nodes
        first = retract(peer, "2s")
        assert (first.code, "only 1 of 2 nodes" in first.err) == (4, True)
        assert "a value that is stamped in the future stays" in first.err
        assert "run this with --node for each node that still has it" in first.err
        assert retract(origin, "20s").code == 0
        assert origin.ask("GET", f"/v1/series/{NAME}").status == 410


def test_a_value_that_peers_do_not_take_yet_is_no_success(tmp_path):
    with after_a_clock_was_ahead(tmp_path, 2 * HOUR_S) as c:
        (origin,) = c.nodes
        assert dayfly("set", NAME, "alone", "--node", origin.url).code == 0
        peer = c.add()
        c.wait_linked()
        assert origin.ask("PUT", f"/v1/series/{NAME}", "shut").status == 202
        assert origin.ask("PUT", f"/v1/files/{NAME}?version=1", "shut").status == 202
        assert peer.ask("GET", f"/v1/series/{NAME}").status == 404
        done = dayfly("set", NAME, "shut", "--node", origin.url)
        assert (done.code, "retract the name" in done.err) == (4, True)
        client = Client(origin.url)
        assert "other nodes take it only" in client.set(NAME, "shut").warning
        receipts = client.post_many(["x", "y"], ids=["home/1", "shed/1"], attributes=SERIES)
        assert [bool(receipt.warning) for receipt in receipts] == [True, False]
        done = post_lines([origin], {"id": "home/2", "raw": "x", "attributes": SERIES}, {"raw": "y"})
        assert (done.code, "retract the name" in done.err) == (4, True)
        assert "retract the name" in client.send(BytesIO(b"x"), id=NAME, version=True, wait=1).warning

        assert dayfly("retract", NAME, "--node", origin.url).code == 0
        assert dayfly("set", NAME, "locked", "--wait", "all", "--node", origin.url).code == 0
        assert peer.get(f"/v1/series/{NAME}")["raw"] == "locked"
