"""A power cut loses no write that has returned, and leaves no half of one that has not."""

import hashlib
import time
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from cluster.engine.unsent import UnsentNote
from cluster.keys.cluster_key import ClusterKey
from cluster.protocol.table_messages import RegistryEntry
from cluster.tokens.entry import Entry, key_of
from dayfly.cli.keygen import keygen
from dayfly.client.files.download import save_file
from node.apps.alerts.spare_file import SpareFile
from node.data.saved_registry import SavedRegistry, read_member_id, write_member_id
from node.data.saved_tokens import SavedTokens
from node.data.saved_unsent import read_note, write_note
from node.schema.files import FileView
from node.settings.setup import write_setup
from storage import system
from storage.data_dir import JOURNAL_NAME, DataDir
from storage.files import Blob, Spool, save_whole
from storage.journal.file import create_journal
from storage.journal.loss import Loss
from tests.api.access.endpoints import ADMIN, FORM, PATCH, TUS, form, private_node
from tests.power_cuts import PowerCuts
from tests.storage.journals import T0, make_record, open_journal, rows
from validator.manifest import Manifest

SHA256 = hashlib.sha256(b"data").hexdigest()


@pytest.fixture
def root(tmp_path):
    (tmp_path / "root").mkdir()
    return tmp_path / "root"


@pytest.fixture
def store(root):
    with closing(open_journal(root, time.time_ns() // 1_000_000)) as store:
        yield store


def content_of(name):
    return lambda folder: (folder / name).read_bytes() if (folder / name).exists() else None


def blobs(folder):
    """Return the bytes of each blob in the data directory."""
    return tuple(sorted(path.read_bytes() for path in folder.glob("files/*/bytes")))


def whole_blobs(folder):
    """Return the bytes of the blobs that a start would announce unchecked."""
    paths = folder.glob("files/*/bytes")
    return frozenset(path.read_bytes() for path in paths if path.with_name("whole").exists())


def save_loss(folder, has_loss):
    loss = Loss(folder / "loss", 0)
    loss.add(bytes(32), T0) if has_loss else loss.dismiss()
    loss.save()


# How to write a value, how a start reads it, and an old and a new value.
STATES = {
    "a revocation": (
        lambda folder, revoked: SavedTokens(folder).write([Entry(key_of("a"), "a", revoked=revoked)]),
        lambda folder: next((entry.revoked for entry in SavedTokens(folder).read()), None),
        (False, True),
    ),
    "the member's id": (write_member_id, read_member_id, ("a" * 16, "b" * 16)),
    "the note of unsent posts": (
        lambda folder, first_ms: write_note(folder / "unsent", UnsentNote(first_ms)),
        lambda folder: read_note(folder / "unsent", T0).first_ms,
        (0, 7),
    ),
    "a loss": (save_loss, lambda folder: bool(Loss(folder / "loss", 0).missing(0)), (False, True)),
    "the end of a loss": (save_loss, lambda folder: (folder / "loss").exists(), (True, False)),
    "a journal": (
        lambda folder, count: create_journal(folder / JOURNAL_NAME, map(make_record, range(count))),
        lambda folder: len(rows(folder)),
        (1, 2),
    ),
}


@pytest.mark.parametrize("name", STATES)
def test_a_saved_state_is_the_old_or_the_new_one_and_in_the_end_the_new(root, name):
    write, read, (old, new) = STATES[name]
    write(root, old)
    with PowerCuts(root) as cuts:
        write(root, new)
    assert cuts.at_any_time(read) == {old, new}
    assert cuts.after(read) == {new}


@pytest.mark.parametrize("is_appended", [True, False], ids=["log", "snapshot"])
def test_a_change_of_the_registry_lasts_and_a_cut_never_looks_like_damage(root, is_appended):
    def read(folder):
        saved = SavedRegistry(folder)
        return len(saved.read()), saved.loss

    old, new = (RegistryEntry(f"check/{name}", 1, b"{}") for name in "ab")
    saved = SavedRegistry(root)
    saved.write([])
    saved.append([old])
    with PowerCuts(root) as cuts:
        saved.append([new]) if is_appended else saved.write([old, new])
    assert cuts.at_any_time(read) == {(1, None), (2, None)}
    assert cuts.after(read) == {(2, None)}


def test_a_repaired_journal_stays_in_place(root):
    """Otherwise the next start would swap again, and set aside the log with all later records."""
    data_dir = DataDir(root)
    data_dir.journal.write_bytes(b"damaged")
    data_dir.restored.write_bytes(b"repaired")
    with PowerCuts(root) as cuts:
        data_dir.swap(T0)
    data_dir.release()
    assert cuts.after(content_of(data_dir.journal.name)) == {b"repaired"}
    assert cuts.after(content_of(data_dir.restored.name)) == {None}


async def test_an_alert_that_was_sent_on_a_full_disk_is_remembered(root, mock_clock):
    def start(folder):
        cluster = SimpleNamespace(registry=Mock(is_saved=False), security=SimpleNamespace(accepted=["key"]))
        return SpareFile(folder, cluster, None, SimpleNamespace(trouble="full", waiting=0)), cluster.registry

    def restored(folder):
        spare, registry = start(folder)
        spare.restore(None, T0)
        return tuple(entry for call in registry.write.call_args_list for entry in call.args[0])

    told, (spare, registry) = RegistryEntry("told/phone/disk", 1, b"{}"), start(root)
    with trio.move_on_after(0):  # A stop saves once more.
        await spare.keep(lambda: T0)
    registry.listen.call_args.args[0]([told])
    with PowerCuts(root) as cuts, trio.move_on_after(0):
        await spare.keep(lambda: T0)
    assert cuts.after(restored) == {(told,)}


@pytest.mark.parametrize("can_syncfs", [False, True], ids=["each file", "syncfs"])
def test_a_batch_of_blobs_lasts_and_none_is_whole_too_early(root, monkeypatch, can_syncfs):
    monkeypatch.setattr("storage.files.batch.SYNCFS_BLOBS_MIN", 2)
    monkeypatch.setattr(system, "can_syncfs", lambda _: can_syncfs)
    with PowerCuts(root) as cuts:
        save_whole([(root / "files" / "a", b"1"), (root / "files" / "b", b"2")])
    assert set().union(*cuts.at_any_time(whole_blobs)) == {b"1", b"2"}
    assert cuts.after(blobs) == {(b"1", b"2")}


def fetch(files):
    blob = Blob(files / "blob", Manifest("a", 4, "text/plain", SHA256, ()))
    assert blob.write_chunk(0, b"data")
    blob.finish()


def upload(files, is_resumable=False):
    spool = Spool(files / "upload")
    spool.create()
    spool.append(b"da")
    if is_resumable:
        spool.save_note(lambda synced: b"%d" % synced)
    spool.append(b"ta")
    spool.finish(files / "blob")


@pytest.mark.parametrize(
    "receive", [fetch, upload, lambda files: upload(files, True)], ids=["fetched", "uploaded", "resumable"]
)
def test_a_finished_blob_lasts_and_is_not_whole_too_early(root, receive):
    (root / "files").mkdir()
    with PowerCuts(root) as cuts:
        receive(root / "files")
    assert set().union(*cuts.at_any_time(whole_blobs)) == {b"data"}
    assert cuts.after(content_of("files/blob/bytes")) == {b"data"}


def test_an_upload_resumes_only_after_bytes_that_are_on_the_disk(root):
    def read(folder):
        noted = int(Spool(folder).read_note())
        return noted, (folder / "bytes").read_bytes()[:noted]

    spool = Spool(root / "upload")
    spool.create()
    spool.save_note(lambda synced: b"%d" % synced)
    with PowerCuts(spool.folder) as cuts:
        spool.append(b"data")
        spool.sync()
    assert cuts.at_any_time(read) == {(0, b""), (4, b"data")}
    assert cuts.after(read) == {(4, b"data")}


async def test_a_node_answers_an_upload_only_when_it_would_outlast_a_cut(root, store):
    (root / "files").mkdir()
    batch = b'{"id": "c", "size": 4, "sha256": "%b"}\ndata' % SHA256.encode()
    async with private_node(store=store, data_dir=str(root)) as node:
        begun = await node.ask("POST /v1/uploads", ADMIN, b"", *TUS, "Upload-Length: 3")
        for data, line, body, *headers in (
            (b"put", "PUT /v1/files/a", b"put"),
            (b"in b", "POST /v1/files", form("b"), FORM),
            (b"data", "POST /v1/file-batches", batch),
            (b"tus", f"PATCH {begun.headers['location']}", b"tus", *PATCH, "Upload-Offset: 0"),
        ):
            with PowerCuts(root / "files") as cuts:
                assert (await node.ask(line, ADMIN, body, *headers)).status < 300
            for found in cuts.after(lambda at: tuple(map(content_of("bytes"), at.iterdir()))):
                assert data in found, line


def test_a_download_never_has_its_name_without_its_bytes(root):
    file = FileView("a", "a", 4, "text/plain", SHA256, 0, 0, 1, 1)
    with PowerCuts(root) as cuts:
        save_file(None, file, root / "a", False, data=b"data")
    assert cuts.at_any_time(content_of("a")) == {None, b"data"}


def test_a_new_key_lasts(root):
    with PowerCuts(root) as cuts:
        keygen(["--output", str(root / "key")], standalone_mode=False)
    assert cuts.after(content_of("key")) == {(root / "key").read_bytes()}


def test_a_set_up_lasts_and_its_settings_never_come_before_its_keys(root, monkeypatch):
    def read(folder):
        return (folder / "dayfly.toml").exists() and content_of("keys/cluster.key")(folder)

    monkeypatch.setattr("node.settings.setup.config_folder", lambda: root)
    monkeypatch.setattr("node.settings.setup.data_folder", lambda: root.parent)
    with PowerCuts(root) as cuts:
        write_setup([ClusterKey(bytes(32))], {})
    key = (root / "keys/cluster.key").read_bytes()
    assert cuts.at_any_time(read) == {False, key}
    assert cuts.after(read) == {key}


@pytest.mark.parametrize(
    "sync",
    [system.flush, lambda fd: system.flush(fd, data_only=True), system.syncfs],
    ids=["file", "data only", "file system"],
)
def test_a_sync_reaches_the_kernel_and_reports_its_error(sync):
    """The model stands in for these calls. No process has a descriptor with this number."""
    with pytest.raises(OSError, match=r"Bad file descriptor|not implemented"):
        sync(2**31 - 1)
