"""Test `--data-dir` with real node processes: a confirmed record survives, no matter how the node ends."""

import json
import os
import random
import signal
import time
from pathlib import Path

import pytest

from tests.processes import cluster, wait_until
from tests.system.durable import (
    Load,
    durable_node,
    fill_journal,
    log_lines,
    running,
    wait_answers,
    wait_peers,
)
from validator import sign

LONG = bool(os.environ.get("DAYFLY_TEST_LONG"))
KILLS = 200 if LONG else 3
KILLS_PER_DIRECTORY = 8 if LONG else 3
"""After this number of kills the test uses a new data directory, so that starting and listing stay fast."""


@pytest.mark.heavy
@pytest.mark.parametrize("memory", ["64MiB", "2KiB"])
@pytest.mark.parametrize("round", range(KILLS // KILLS_PER_DIRECTORY))
@pytest.mark.timeout(60 + 10 * KILLS_PER_DIRECTORY)
def test_what_was_acknowledged_survives_kill_9_at_any_moment(tmp_path: Path, round: int, memory: str) -> None:
    """Clients post single records and batches while the node is killed again and again. All confirmed records
    must be listed with the same bytes."""
    rng = random.Random(round)
    posted: dict[str, str] = {}
    acknowledged: set[str] = set()
    for kill in range(KILLS_PER_DIRECTORY + 1):
        with running(durable_node(tmp_path, "--record-memory", memory)) as node:
            listed = {r["id"]: r for r in node.listing()}
            assert acknowledged <= listed.keys()
            assert all(r["raw"] == posted[id] for id, r in listed.items())
            assert all(r["signature"] == sign(r["raw"]) for r in listed.values())
            assert log_lines(node, "the journal was damaged") == []
            if kill == KILLS_PER_DIRECTORY:
                break
            load = Load(node, f"{kill}")
            wait_until(lambda load=load: bool(load.acknowledged), "at least one record is confirmed")
            time.sleep(rng.uniform(0.0, 0.4))  # kill the node at a random moment
            node.kill()
            load.wait()
            posted |= load.posted
            acknowledged |= set(load.acknowledged)
    assert len(acknowledged) >= KILLS_PER_DIRECTORY


@pytest.mark.heavy
def test_a_clean_stop_closes_the_journal(tmp_path: Path) -> None:
    """The node gets SIGTERM while clients post. It must exit with code 0, leave no write-ahead log, and lose
    no record."""
    with running(durable_node(tmp_path)) as node:
        load = Load(node, "a")
        wait_until(lambda: len(load.acknowledged) > 100, "many records are confirmed")
        wait_until((tmp_path / "clock.json").exists, "the time is saved")
        assert sorted(p.name for p in tmp_path.iterdir()) == [
            "clock.json",
            "dayfly.lock",
            "journal.sqlite",
            "journal.sqlite-wal",
            "name.txt",
            "signature.txt",
        ]
        node.signal(signal.SIGTERM)
        assert node.process is not None
        assert node.process.wait(60) == 0
        load.wait()
        assert not (tmp_path / "journal.sqlite-wal").exists()
        assert log_lines(node, "the journal was") == []
    with running(durable_node(tmp_path)) as node:
        assert set(load.acknowledged) <= {r["id"] for r in node.listing()}


@pytest.mark.heavy
def test_records_of_peers_are_kept_too(tmp_path: Path) -> None:
    """A node also saves records that it received from other nodes."""
    with cluster() as c:
        writer = wait_answers(c.add())
        holder = wait_answers(c.add("--data-dir", str(tmp_path)))
        wait_peers(holder, 1)
        assert writer.get("/v1/node")["journal"] is None
        writer.post("from a peer", "id")
        wait_until(lambda: holder.records == 1, "the record has arrived")
        wait_until(lambda: holder.get("/v1/node")["journal"]["waiting"] == 0, "it is saved")
        writer.kill()
        holder.kill()
        wait_answers(holder.start())
        assert [r["raw"] for r in holder.listing()] == ["from a peer"]
        assert holder.get("/v1/node")["journal"]["restored"] == 1


@pytest.mark.heavy
def test_a_node_finds_its_cluster_again_by_the_saved_peers(tmp_path: Path) -> None:
    """The node restarts without --join and multicast, and with a different port. The saved address of one
    peer must be enough."""
    with cluster() as c:
        other = wait_answers(c.add(multicast=False))
        address = other.get("/v1/node")["peer"]
        node = wait_answers(c.add("--data-dir", str(tmp_path), "--join", address, multicast=False))
        wait_peers(node, 1)
        node.signal(signal.SIGTERM)
        assert node.process is not None
        assert node.process.wait(60) == 0
        assert json.loads((tmp_path / "peers.json").read_bytes()) == {"peers": [address]}
        node.arguments = [a for a in node.arguments if a not in ("--join", address)]
        wait_peers(wait_answers(node.start()), 1)


@pytest.mark.heavy
def test_reading_a_journal_is_logged(tmp_path: Path) -> None:
    """This takes ten seconds for a million records, so the node must show that it is working."""
    fill_journal(tmp_path, 3)
    with running(durable_node(tmp_path)) as node:
        node.wait_logged("journal read")
        (reading,) = log_lines(node, "reading the journal")
        (read,) = log_lines(node, "journal read")
        assert (reading["done"], reading["total"], read["restored"]) == (0, 3, 3)


def test_records_left_out_by_lower_limits_are_an_error_that_says_what_may_follow(tmp_path: Path) -> None:
    """If a client reuses the id of such a record, the old record would win at the next start. The message
    must warn the operator."""
    fill_journal(tmp_path, 30)
    with running(durable_node(tmp_path, "--records-max", "15")) as node:
        node.wait_logged("the journal has more")
        (told,) = log_lines(node, "the journal has more records than the limits allow")
        assert (told["level"], told["left_out"]) == ("error", 15)
        assert "the restart deletes the new record" in told["event"]


@pytest.mark.heavy
def test_a_node_can_be_stopped_while_it_reads_its_journal(tmp_path: Path) -> None:
    """The journal must not change."""
    fill_journal(tmp_path, 60_000)
    node = durable_node(tmp_path)
    try:
        node.start()
        node.wait_logged("reading the journal")
        node.signal(signal.SIGTERM)
        assert node.process is not None
        assert node.process.wait(60) == 0
    finally:
        node.kill()
        node.log.unlink()
    with running(durable_node(tmp_path)) as node:
        assert node.records == 60_000
