"""A release that holds all records in memory and this version, which evicts them, share one journal."""

import pytest

from tests.processes import ROOT
from tests.releases.wheels import unpack
from tests.system.durable import durable_node, log_lines, running


@pytest.mark.heavy
def test_forward_back_and_forward_again_loses_nothing(tmp_path):
    """Each node is killed, so the next one also has to read its write-ahead log."""
    old = unpack(tmp_path / "old", "0.5.0.dev0")
    listed = []
    for turn, code in enumerate((old, ROOT, old, ROOT)):
        node = durable_node(tmp_path / "data", *(("--record-memory", "2KiB") if code == ROOT else ()))
        node.code = code
        with running(node):
            assert node.wait_ready().listing() == listed
            assert log_lines(node, "the journal was damaged") == []
            if turn:
                assert node.get("/v1/series/home/door")["raw"] == f"value {turn - 1}"
            assert node.ask("PUT", "/v1/series/home/door", f"value {turn}").status in (200, 201)
            assert node.ask("PUT", f"/v1/records/short-{turn}?ttl=1h", "short").status == 201
            node.post_batch([f"{n} é🦔" * n for n in range(1, 51)], f"turn{turn}/")
            assert node.ask("DELETE", f"/v1/records/turn0/{turn}").status == 200
            listed = node.listing()
            assert len(listed) == 51 * (turn + 1)
