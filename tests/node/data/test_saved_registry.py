"""The registry and the member's id on the disk."""

import pytest
from structlog.testing import capture_logs

from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.loss import Loss, Mark
from cluster.registry.machines import MemberValue
from cluster.registry.table import read_value
from node.apps.alerts.members.notices import Absence
from node.data.saved_registry import SavedRegistry, read_member_id
from tests.releases.write_data import DATA, REGISTRY


@pytest.fixture
def folder(tmp_path):
    """Provide a data directory in the first formats, saved under the key `one`."""
    (tmp_path / "registry.jsonl").write_bytes((DATA / "registry-v1.jsonl").read_bytes())
    (tmp_path / "member.json").write_bytes((DATA / "member-v1.txt").read_bytes())
    return tmp_path


def start(folder, keys):
    return SavedRegistry(folder, keys.split).read()


def test_the_first_formats_open_whole(folder):
    assert read_member_id(folder) == "0123456789abcdef"
    member, absence, *_ = entries = start(folder, "one")
    assert entries == REGISTRY
    assert read_value(member, MemberValue) == MemberValue(
        "cellar", "d" * 32, 2, "127.0.0.1:1", 30_000, ("e" * 32,), ("attic:7946",)
    )
    assert read_value(absence, Absence) == Absence("cellar", 5, unseen=True, due_at=7, text="cellar is down")


def test_an_absence_with_the_field_follows_of_release_0_14_opens():
    value = b'{"name":"pi","since":5,"unseen":false,"due_at":7,"text":"pi is down","follows":[9]}'
    absence = read_value(RegistryEntry("absence/" + "c" * 16, 6, value), Absence)
    assert absence == Absence("pi", 5, unseen=False, due_at=7, text="pi is down")


def test_a_rotation_over_restarts_keeps_all(folder):
    for keys in ("one two", "two one", "two"):
        assert start(folder, keys) == REGISTRY


@pytest.mark.parametrize("wrong", [["two"], [""], ["two", ""], ["", "two"], ["two", "three", "two"]], ids=str)
def test_starts_with_wrong_keys_or_none_show_nothing_and_lose_nothing(folder, wrong):
    """A data directory must not carry its entries into another cluster."""
    for keys in wrong:
        assert start(folder, keys) == []
    for _ in range(2):
        assert start(folder, "one") == REGISTRY


@pytest.mark.parametrize(("saved_under", "stays"), [("", False), ("one", True)])
def test_rules_are_private_and_outlast_a_rotation_but_not_the_first_key(tmp_path, saved_under, stays):
    """The file is not encrypted, hence its mode.

    Before the first key, any stranger could add a destination.
    """
    rule = RegistryEntry("rule/ab", 1, b'{"name":"phone","url":"https://a.example/secret","created":1}')
    (file := tmp_path / "registry.jsonl").touch(0o644)
    SavedRegistry(tmp_path, saved_under.split).write([*REGISTRY, rule])
    assert file.stat().st_mode & 0o777 == 0o600
    for keys in ("one two", "two", "two"):
        assert start(tmp_path, keys) == REGISTRY + [rule] * stays


def test_a_damaged_member_id_counts_as_missing_and_is_reported(folder):
    (folder / "member.json").write_bytes(b"\xff{")
    with capture_logs() as logs:
        assert read_member_id(folder) == ""
    assert [line["log_level"] for line in logs] == ["error"]


def test_a_cut_file_of_the_first_format_keeps_its_other_lines_at_the_lowest_version(folder):
    """Its lines have no checksum, so they must not replace a peer's."""
    damaged = (folder / "registry.jsonl").read_bytes()[:-9]
    (folder / "registry.jsonl").write_bytes(damaged)
    saved = SavedRegistry(folder, "one".split)
    with capture_logs() as logs:
        assert saved.read() == [RegistryEntry(entry.key, 0, entry.value) for entry in REGISTRY[:-1]]
    assert saved.loss.has_unknown
    assert [line["log_level"] for line in logs] == ["error"]
    assert (folder / "registry-unreadable.jsonl").read_bytes() == damaged


def test_the_first_formats_with_a_log_open_whole(tmp_path):
    for name in ("registry", "registry-log"):
        (tmp_path / f"{name}.jsonl").write_bytes((DATA / f"{name}-with-crc-v1.jsonl").read_bytes())
    saved = SavedRegistry(tmp_path, "one".split)
    assert saved.read() == REGISTRY
    assert saved.loss is None


def test_the_first_format_of_a_loss_opens(folder):
    (folder / "registry-loss.json").write_bytes((DATA / "registry-loss-v1.txt").read_bytes())
    saved = SavedRegistry(folder, "one".split)
    assert saved.read() == REGISTRY
    assert saved.loss == Loss(frozenset({Mark(7, 8)}))


def test_a_start_with_a_wrong_key_after_a_crash_loses_nothing_of_the_log(tmp_path):
    saved = SavedRegistry(tmp_path, "one".split)
    saved.write(REGISTRY[:2])
    saved.append(REGISTRY[2:])
    assert start(tmp_path, "two") == []
    assert start(tmp_path, "one") == REGISTRY


def test_a_known_loss_does_not_hide_a_later_one_of_unknown_entries(folder):
    (folder / "registry-loss.json").write_bytes((DATA / "registry-loss-v1.txt").read_bytes())
    (folder / "registry.jsonl").write_bytes(b"damaged")
    saved = SavedRegistry(folder, "one".split)
    saved.read()
    assert saved.loss == Loss(frozenset({Mark(7, 8)}), has_unknown=True)
