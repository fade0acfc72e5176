"""Bytes of the journal change under a running node that keeps only a few records in memory."""

import shutil
import time
from contextlib import contextmanager, suppress
from http.client import HTTPException

import pytest

from tests.processes import cluster, wait_until
from tests.storage.journals import overwrite
from tests.system.durable import fill_journal, log_lines

COUNT = 500
TEXTS = [f"{n} ".ljust(86, "x") for n in range(COUNT)]
PAGE_BYTES = 8_192
VICTIM = f"/v1/records/{350:032x}"


@contextmanager
def node_and_later_peer(folder):
    """Yield a node, and a function that starts a peer with the same records."""
    (folder / "node").mkdir()
    fill_journal(folder / "node", COUNT)
    shutil.copytree(folder / "node", folder / "peer")
    with cluster("--record-memory", "2KiB") as made:
        made.constants = {"node.core.SWEEP_S_MAX": 0.2, "node.data.repairs.REQUEST_EVERY_S": 0.2}
        node = made.add("--data-dir", str(folder / "node")).wait_ready()
        yield node, lambda name="peer": made.add("--data-dir", str(folder / name))
        assert "Traceback" not in node.log.read_text()


def texts(node):
    """Return the listed texts, or None if the listing fails, as it may after its first bytes."""
    with suppress(HTTPException, ConnectionError):
        answer = node.ask("POST", "/listAllRecentData")
        if answer.status == 200:
            return [record["raw"] for record in answer.json()["data_list"]]
    return None


def says(node, words):
    return words.encode() in node.ask("GET", "/v1/status").body


@pytest.mark.alarm(rings="damaged", ends="damaged")
def test_a_changed_text_is_never_served_and_a_peer_repairs_it(tmp_path):
    with node_and_later_peer(tmp_path) as (node, start_peer):
        overwrite(tmp_path / "node", b"350 xxx", b"350 BAD")
        assert texts(node) is None  # The list that finds the damage has sent its headers without a warning.
        assert texts(node) == TEXTS[:350] + TEXTS[351:]
        node.wait_logged("saved records were damaged")
        wait_until(lambda: says(node, "has damaged records"), "the status names the damage")
        assert node.get("/v1/node")["journal"]["damaged"] == 1
        peer = start_peer()
        wait_until(lambda: texts(node) == TEXTS, "the peer has supplied the record")
        wait_until(lambda: not says(node, "has damaged records"), "the trouble has ended")
        peer.kill()
        node.post("Its commit covers the repaired row.")
        node.kill()
        assert texts(node.start().wait_ready())[:-1] == TEXTS
        assert log_lines(node, "the journal was damaged") == []


@pytest.mark.alarm(rings="unreadable", ends="unreadable")
@pytest.mark.heavy
def test_a_destroyed_page_gives_errors_until_a_peer_has_sent_its_records(tmp_path):
    with node_and_later_peer(tmp_path) as (node, start_peer):
        journal = (tmp_path / "node" / "journal.sqlite").read_bytes()
        at = journal.index(b"350 xxx") // PAGE_BYTES * PAGE_BYTES
        overwrite(tmp_path / "node", journal[at : at + 200], bytes(PAGE_BYTES))
        assert node.ask("GET", VICTIM).status == 503
        assert node.ask("PUT", VICTIM, "another text").status == 507
        assert node.ask("DELETE", VICTIM).status in (503, 507)
        assert texts(node) is None
        wait_until(lambda: says(node, "cannot read its disk"), "the status names the disk")
        assert "cannot be read" in node.get("/v1/node")["journal"]["read_error"]
        node.post("Posts go on.")
        start_peer()
        wait_until(lambda: texts(node) is not None, "the peer has sent copies")
        assert texts(node) == [*TEXTS, "Posts go on."]
        assert says(node, "cannot read its disk")
        node.kill()
        node.start().wait_ready()
        wait_until(lambda: node.get("/v1/status")["ok"], "the restart has ended the trouble")


def restart_without_a_page(node, folder):
    node.kill()
    journal = (folder / "journal.sqlite").read_bytes()
    at = journal.index(b"350 xxx") // PAGE_BYTES * PAGE_BYTES
    overwrite(folder, journal[at : at + 200], bytes(PAGE_BYTES))
    node.start().wait_ready()


@pytest.mark.alarm(rings="damaged", ends="damaged")
@pytest.mark.heavy
def test_a_repair_that_lost_records_is_told_until_it_is_dismissed(tmp_path):
    with node_and_later_peer(tmp_path) as (node, _):
        restart_without_a_page(node, tmp_path / "node")
        node.kill()
        node.start().wait_ready()
        assert not node.get("/v1/status")["ok"]
        assert node.get("/v1/node")["journal"]["lacks_records"]
        assert says(node, "dayfly doctor --dismiss-damage")
        assert node.ask("GET", VICTIM).headers["dayfly-incomplete"] == "damaged"
        assert node.ask("DELETE", "/v1/warnings/damage").status == 204
        node.kill()
        assert node.start().wait_ready().get("/v1/status")["ok"]


@pytest.mark.heavy
def test_only_a_peer_that_had_records_makes_up_for_a_repair(tmp_path):
    def has_agreed_since(time_s):
        now_s = time.monotonic()
        return any(peer["in_sync"] and now_s - peer["synced_s"] > time_s for peer in node.peers)

    with node_and_later_peer(tmp_path) as (node, start_peer):
        node.constants |= {"node.data.repairs.REQUEST_EVERY_S": 0}
        restart_without_a_page(node, tmp_path / "node")
        new = start_peer("new")
        wait_until(lambda: new.answers and texts(new) == texts(node), "the new peer has copied")
        node.post("Its commit covers the note.")
        node.kill()
        node.start().wait_ready()
        settled_s = time.monotonic() + 2.5  # A ping leaves out the last 2 s.
        wait_until(lambda: has_agreed_since(settled_s), "both have compared their records")
        wait_until(lambda: node.peers[0]["synced_s"] > 0.5, "a sweep has seen that")
        assert "dayfly-incomplete" in node.ask("GET", VICTIM).headers
        start_peer()
        wait_until(lambda: not says(node, "has damaged records"), "the trouble has ended")
        assert texts(node)[:-1] == TEXTS
