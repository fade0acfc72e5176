"""The bytes of a file stay exactly as long as its record stays in the journal."""

import json
from types import SimpleNamespace

import pytest
import trio
from structlog.testing import capture_logs

from cluster.membership.clock_disputes import DisputingMember
from node.admission import PostedRecord
from node.apps.files.uploads import PostedFile
from node.apps.media.job_index import Claim, Encoded, Job, JobIndex
from node.schema.file_error import FileError
from storage import StoreUnusable
from tests.cluster.peer import config, running, until
from tests.files import MIB, folders, noise
from tests.node.admissions import wire
from tests.node.apps.files.machine import DATA, Machine, read, upload
from tests.storage.journals import damage
from validator.ed25519 import public_of
from validator.signing_keys import PUBLISHER, Key

HOUR_MS = 3_600_000
YEARS_MS = 3 * 365 * 24 * HOUR_MS


@pytest.fixture
def machine(tmp_path, mock_clock, monkeypatch):
    mock_clock.rate = 1
    monkeypatch.setattr("storage.journal.store.time", SimpleNamespace(monotonic=mock_clock.current_time))
    return Machine(tmp_path / "data", mock_clock)


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("settings", "error_ms"),
    [
        ({"records_max": "2"}, 0),
        ({"ttl": "1m"}, 0),
        ({}, YEARS_MS),
        ({"files_max": "1MiB"}, 0),
        ({"files_max": "1MiB", "files": "on-demand"}, 0),
        ({"files": "off"}, 0),
        ({"files": "off"}, YEARS_MS),
    ],
)
async def test_a_start_with_a_mistake_deletes_nothing(machine, mock_clock, settings, error_ms):
    await machine.fill()
    await machine.wait(100)
    machine.error_ms = error_ms
    async with machine.node(**settings) as node:
        await machine.wait(540)
        assert len(folders(machine.path)) == len(DATA)
        assert node.files.view().bytes == sum(map(len, DATA.values()))
    await machine.check_whole()


async def test_a_start_with_another_validator_deletes_nothing(machine, mock_clock, tmp_path):
    await machine.fill()
    (tmp_path / "keys").write_text(public_of(Key(PUBLISHER, "p", b"1" * 32)).line + "\n")
    settings = {"validator": "ed25519", "validator_key_file": str(tmp_path / "keys")}
    with pytest.raises(StoreUnusable, match="4 records"):
        async with machine.node(**settings):
            pass
    machine.error_ms = YEARS_MS  # now no record is loaded, so none is checked
    async with machine.node(**settings):
        pass
    await machine.check_whole()


@pytest.mark.heavy
async def test_a_start_does_not_warn_of_files_that_have_expired_meanwhile(machine):
    await machine.fill()
    machine.error_ms = 25 * HOUR_MS
    with capture_logs() as logs:
        async with machine.node():
            pass
    assert [log["log_level"] for log in logs if "not served" in log["event"]] == ["info"]


@pytest.mark.heavy
async def test_kept_bytes_take_space_and_go_with_their_rows(machine, mock_clock):
    await machine.fill()
    await machine.wait(100)
    with capture_logs() as logs:
        async with machine.node(ttl="1m", files_max="2MiB") as node:
            with pytest.raises(FileError, match="1051577 bytes are kept for records"):
                await upload(node, "new", noise(MIB))
            await machine.wait(700)
            await machine.until_empty(node)
            await upload(node, "new", noise(MIB))
    assert [log["files"] for log in logs if "not served" in log["event"]] == [4]
    deleted = [log["bytes"] for log in logs if log["event"].startswith("deleting a file")]
    assert sorted(deleted) == sorted(map(len, DATA.values()))


@pytest.mark.heavy
async def test_a_jump_of_the_clock_deletes_nothing(machine, mock_clock):
    await machine.fill()
    async with machine.node() as node:
        await machine.wait(700)
        record = node.get("d")
        machine.error_ms = YEARS_MS
        await machine.wait(540)
        assert len(node) == 0
        machine.error_ms = 0
        await machine.wait(700)
        node.admit([wire(record)], "peer")  # a peer has the record, but not the bytes
        assert await read(node, "d") == DATA["d"]
    await machine.check_whole()


@pytest.mark.heavy
async def test_a_node_that_has_long_run_deletes_nothing_while_a_member_disputes_its_clock(
    machine, mock_clock
):
    await machine.fill()
    async with machine.node(ttl="30m") as node:
        await machine.wait(700)
        node.cluster.clock_disputes.disputing_members = lambda now: [DisputingMember("pi", -HOUR_MS)]
        await machine.wait(1_400)
        assert len(node) == 0
    await machine.check_whole()


@pytest.mark.heavy
async def test_what_was_posted_since_the_start_stays_on_the_disk_until_a_dispute_is_over(machine, mock_clock):
    async with machine.node(ttl="5m") as node:
        await upload(node, "a", DATA["d"])
        node.admission.submit_many([PostedRecord("text", "short", attributes={"ttl": "60"})], node.wall_ms())
        await until(lambda: not node.journal.waiting, "both are saved")
        disputing = [DisputingMember("pi", -HOUR_MS)]
        node.cluster.clock_disputes.disputing_members = lambda now: disputing
        await machine.wait(700)
        await trio.sleep(0.1)  # for deletions that were queued
        assert len(node) == 0
        assert {record.id for record in node._durability.read_saved(None, 0, 10)} >= {"a", "short"}
        assert folders(machine.path)
        disputing.clear()
        await machine.wait(700)
        await machine.until_empty(node)


@pytest.mark.heavy
async def test_nothing_is_deleted_while_peers_refuse_the_clock(machine, mock_clock):
    await machine.fill()
    machine.error_ms = YEARS_MS
    async with running(config(("name", "right"))) as peer, machine.node(join=peer.peer_address) as node:
        for _ in range(15):
            await until(lambda: bool(node.clock_watch.error()), "the peer refuses the clock")
            await machine.wait(60)
    await machine.check_whole()


@pytest.mark.heavy
@pytest.mark.parametrize(("settings", "ttl"), [({}, "10s"), ({"ttl": "10s"}, None)])
async def test_a_file_that_has_lived_its_life_needs_no_grace(machine, mock_clock, settings, ttl):
    async with machine.node(**settings) as node:
        await upload(node, "a", b"a", ttl=ttl)
        await machine.wait(20)
        await machine.until_empty(node)
    async with machine.node() as node:
        assert len(node) == 0


async def test_retracting_spares_the_bytes_of_a_record_that_was_left_out(machine, mock_clock):
    async with machine.node() as node:
        for id in "ab":
            await upload(node, id, b"same")
    async with machine.node(records_max="1") as node:
        node.retract("a")
        await machine.wait(20)
    async with machine.node() as node:
        assert await read(node, "b") == b"same"
        node.retract("b")
        await machine.until_empty(node)


async def test_after_damage_the_bytes_wait_for_records_from_peers(machine, mock_clock):
    async with machine.node() as node:
        record = await upload(node, "a", b"a")
        await upload(node, "b", b"b")
    damage(machine.path / "journal.sqlite")
    machine.error_ms = YEARS_MS  # so the repair saves no record
    async with machine.node() as node:
        machine.error_ms = 0
        await machine.wait(540)
        node.admit([wire(record)], "peer")
        assert await read(node, "a") == b"a"
        await machine.wait(80)
        await until(lambda: len(folders(machine.path)) == 1, "the other file is deleted", 30)


@pytest.mark.heavy
async def test_an_unfinished_upload_waits_an_hour_whatever_the_date_or_the_settings(machine, mock_clock):
    async with machine.node() as node:
        begun = await node.uploads.begin(PostedFile("name", "text/plain", "a"), 4)
        await begun.write(b"late")
        await begun.make_resumable()
        machine.error_ms = YEARS_MS
        await machine.wait(140)
    async with machine.node(files="off") as node:
        with pytest.raises(FileError, match="keeps no files"):
            await node.uploads.resumable[begun.token].publish()
    machine.error_ms = 0
    async with machine.node() as node:
        assert node.uploads.resumable[begun.token].offset == 4
        await machine.wait(3_700)
        await machine.until_empty(node)


async def test_the_qualities_of_a_video_stay_if_its_result_is_left_out(machine, mock_clock):
    async with machine.node() as node:
        original = await upload(node, "film", b"film")
        job, claim = Job("film", original.key), Claim(1, "0" * 32, "encoder", 1.0)
        job_index, name = JobIndex(lambda id: None, node.config.ttl_ms), f"out/{claim.attempt}/360.mp4"

        def post(name, fact):
            return node.submit_many([job_index.record(job, name, fact, node.wall_ms())])[0]

        post("try/1", claim)
        manifest = node.files.get("film").manifest
        with await node.uploads.begin(PostedFile("name", "text/plain"), None) as begun:
            await begun.write(b"quality")
            await begun.publish(lambda posted: post(name, type(manifest)(**json.loads(posted.raw))))
        node.submit_many([PostedRecord("its end makes room for a withdrawal", ttl="60s")])
        post(f"done/{claim.attempt}", Encoded(1.0, []))
    async with machine.node(records_max="4") as node:
        await machine.wait(300)
    async with machine.node() as node:
        assert await read(node, job.id_of(name)) == b"quality"
        assert node.videos.ready(node.videos.job(job.key))
