"""The registry's files, cut or changed at each byte."""

from random import Random

import pytest
from structlog.testing import capture_logs

from cluster.protocol.table_messages import RegistryEntry as Entry
from cluster.registry.loss import Repair
from cluster.registry.table import RegistryTable
from node.data.registry_format import decode_log, decode_snapshot
from node.data.saved_registry import SavedRegistry
from storage import system

SNAPSHOT = [Entry("rule/a", 5, b'{"url":"x"}'), Entry('check/tür ["', 6, b"{}"), Entry("pause/\\", 7, b"")]
LOG = [Entry("check/b", 8, b'{"a":1}'), Entry("rule/c", 9, b""), Entry("member/d", 10, b"{}")]
FILES = {"registry.jsonl": SNAPSHOT, "registry-log.jsonl": LOG}
DECODERS = {"registry.jsonl": decode_snapshot, "registry-log.jsonl": decode_log}


@pytest.fixture
def files(tmp_path, monkeypatch):
    """Provide the bytes of both files, by name."""
    monkeypatch.setattr(system, "flush", lambda fd, data_only=False: None)
    monkeypatch.setattr(system, "sync_directory", lambda path: None)
    saved = SavedRegistry(tmp_path, "one".split)
    saved.write(SNAPSHOT)
    saved.append(LOG[:1])
    saved.append(LOG[1:])
    return {name: (tmp_path / name).read_bytes() for name in FILES}


def start(folder, files=None, keys="one"):
    """Return the entries and the loss. With `files`, the folder has just those."""
    if files is not None:
        for path in folder.iterdir():
            path.unlink()
        for name, data in files.items():
            (folder / name).write_bytes(data)
    saved = SavedRegistry(folder, keys.split)
    with capture_logs():
        return set(saved.read()), saved.loss


def is_repaired(loss, entries, by):
    """Return whether the comparison with a peer that has the entries `by` makes up for the loss."""
    repair = Repair(loss, RegistryTable([*entries, *by]))
    repair.note_comparison(b"peer", RegistryTable(by).hashes)
    return repair.is_complete()


def damages(data):
    """Yield the file cut at each byte, and with each byte changed in two ways."""
    rng = Random(1)
    for at, byte in enumerate(data):
        yield data[:at]
        for other in {byte ^ (1 << rng.randrange(8)), rng.choice(b'\n\0 "\\[],07')} - {byte}:
            yield data[:at] + bytes([other]) + data[at + 1 :]


@pytest.mark.heavy
@pytest.mark.parametrize("name", FILES)
def test_any_damage_is_reported_and_costs_only_the_damaged_entries(name, files, tmp_path):
    header, *lines = files[name].splitlines(keepends=True)
    others = {*SNAPSHOT, *LOG} - set(FILES[name])
    for count, damaged in enumerate(damages(files[name])):
        lost = {entry for entry, line in zip(FILES[name], lines, strict=True) if line.strip() not in damaged}
        _, found, loss = DECODERS[name](damaged, ["one"])
        entries = others | set(found)
        assert entries == {*SNAPSHOT, *LOG} - lost, damaged
        assert loss is not None, damaged
        if count % 20 == 0:  # Real files take most of the time.
            assert start(tmp_path, files | {name: damaged}) == (entries, loss), damaged
        assert is_repaired(loss, entries, by=[*SNAPSHOT, *LOG]), damaged
        if lost:
            assert not is_repaired(loss, entries, by=[Entry("member/new", 99, b"{}")]), damaged
        if lost and damaged.startswith(header):
            outdated = [Entry(entry.key, entry.version - 1, b"{}") for entry in lost]
            assert not is_repaired(loss, entries, by=[*entries, *outdated]), damaged


@pytest.mark.parametrize("name", FILES)
def test_the_report_of_damage_outlasts_a_restart(name, files, tmp_path):
    entries, loss = start(tmp_path, files | {name: files[name][:-20]})
    assert len(entries) == 5
    assert loss is not None
    assert start(tmp_path) == (entries, loss)


@pytest.mark.heavy
def test_a_torn_write_is_no_damage(files, tmp_path):
    saved = SavedRegistry(tmp_path, "one".split)
    saved.write(SNAPSHOT)
    saved.append(LOG[:1])
    acknowledged = (tmp_path / "registry-log.jsonl").read_bytes()
    for torn in damages(files["registry-log.jsonl"][len(acknowledged) :]):
        entries, loss = start(tmp_path, files | {"registry-log.jsonl": acknowledged + torn})
        assert {*SNAPSHOT, LOG[0]} <= entries <= {*SNAPSHOT, *LOG}
        assert loss is None


def test_a_damaged_header_brings_no_entry_into_another_cluster(files, tmp_path):
    data = files["registry.jsonl"]
    header, _, body = data.partition(b"\n")
    for damaged in damages(header):
        keys, entries, _ = decode_snapshot(damaged + b"\n" + body, ["two"])
        assert keys == ["one"] or not entries, damaged
    for damaged in (header[:9], header.replace(b'"one"', b'"two"'), header.replace(b"sha", b"shb")):
        assert start(tmp_path, {"registry.jsonl": damaged + b"\n" + body}, "two")[0] == set()


def test_a_missing_snapshot_is_damage_and_a_missing_log_is_none(files, tmp_path):
    assert start(tmp_path, {"registry-log.jsonl": files["registry-log.jsonl"]})[1] is not None
    assert start(tmp_path, {"registry.jsonl": files["registry.jsonl"]}) == (set(SNAPSHOT), None)
