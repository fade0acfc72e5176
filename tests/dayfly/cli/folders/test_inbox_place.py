"""An inbox whose folder is away, and the paths of files with generated ids."""

import hashlib
import os
import shutil
import sqlite3
from contextlib import closing

import pytest
from msgspec.structs import replace

from dayfly.cli.clock import now_ms
from dayfly.cli.folders.inbox_place import InboxPlace
from dayfly.cli.folders.inbox_rules import version_in
from dayfly.cli.folders.inbox_state import Begun, InboxState, Saved, state_path
from dayfly.client import Client
from node.names.new_id import new_id
from tests.api.nodes import lone_node
from tests.dayfly.cli.folders.inboxes import inbox, put, tree  # noqa: F401
from tests.mounts import mounted
from tests.processes import wait_until

# ruff: noqa: F811

heavy = pytest.mark.heavy


@pytest.fixture
def node():
    with lone_node() as node:
        yield node


def saved(running, count):
    wait_until(lambda: running.out.read_text().count("\n") >= count, f"{count} are saved")


@heavy
@pytest.mark.parametrize("is_running", [False, True])
def test_it_waits_while_another_folder_stands_there(node, inbox, tmp_path, is_running):
    box, away = tmp_path / "box", tmp_path / "away"

    def outwait(running):
        running.says("is not the folder")
        put(node, "new", b"2")
        box.rmdir()
        away.rename(box)
        running.has("new", b"2")

    put(node, "deleted", b"1")
    with inbox(node, box) as running:
        saved(running, 1)
        (box / "deleted").unlink()
        if not is_running:
            running.process.kill()
            running.process.wait()
        box.rename(away)
        box.mkdir()
        if is_running:
            outwait(running)
    if not is_running:
        with inbox(node, box) as running:
            outwait(running)
    assert tree(box) == {"new": b"2"}


@heavy
@pytest.mark.parametrize("below", ["", "box"])
def test_a_disk_gets_what_was_saved_under_its_mount_point(node, inbox, tmp_path, below):
    (disk := tmp_path / "disk").mkdir()
    put(node, "a", b"1")
    with inbox(node, disk / below) as running:
        saved(running, 1)
    (disk / below / "a").unlink()
    with mounted(disk, "size=1m"), inbox(node, disk / below) as running:
        running.has("a", b"1")
    with inbox(node, disk / below) as running:
        running.says("is not the folder")
    with inbox(node, disk / below, "--adopt") as running:
        running.has("a", b"1")


@heavy
def test_a_folder_that_was_moved_away_and_back_misses_nothing(node, inbox, tmp_path):
    box, away = tmp_path / "box", tmp_path / "away"
    with inbox(node, box) as running:
        running.says("saving files")
    box.rename(away)
    put(node, "a", b"1")
    with inbox(node, box) as running:
        saved(running, 1)
    shutil.rmtree(box)
    away.rename(box)
    with inbox(node, box) as running:
        running.has("a", b"1")


@heavy
def test_a_state_that_knows_no_folder_is_carried_on(node, inbox, tmp_path):
    box = tmp_path / "box"
    put(node, "deleted", b"1")
    with inbox(node, box) as running:
        saved(running, 1)
    (box / "deleted").unlink()
    with closing(sqlite3.connect(state_path(box.resolve()))) as db:
        db.execute("DROP TABLE folder")
        assert db.execute("PRAGMA user_version").fetchone() == (1,)  # or 0.2.0 would refuse it
    put(node, "new", b"2")
    with inbox(node, box) as running:
        running.has("new", b"2")
    assert os.listdir(box) == ["new"]


@heavy
def test_a_folder_that_is_deleted_and_made_again_is_filled_anew(node, inbox, tmp_path):
    box = tmp_path / "box"
    put(node, "a", b"1")
    with inbox(node, box) as running:
        saved(running, 1)
        shutil.rmtree(box)
        running.says("is missing")
        box.mkdir()
        running.has("a", b"1")


def test_a_file_that_was_renamed_just_before_a_crash_stays_ours_if_the_folder_gets_another_mark(tmp_path):
    """XFS derives its id from the device's number, which can change at a boot."""
    (box := tmp_path / "box").mkdir()
    (box / "renamed").write_bytes(b"1")
    sha256 = hashlib.sha256(b"1").hexdigest()
    with closing(InboxState(tmp_path / "state")) as state, closing(InboxPlace(box, state)) as place:
        assert place.enter() == ""
        for name in ("renamed", "missing"):
            entry = Saved(name, name, 1, "d", now_ms() + 60_000, 1, sha256, name, 1, name, ours=True)
            state.begin(Begun(name, ".dayfly-0", sha256, renaming=entry))
        state.set_folder(replace(state.folder(), mark="another"))
        assert place.enter() == ""
        assert [(each.name, each.ours) for each in state.all_saved()] == [("renamed", True)]
        assert state.begun_names() == []


def test_a_path_begins_with_what_the_id_has_before_its_generated_part(node):
    for head, name, path in (
        ("backups/web", "db.tar", "backups/webdb.tar"),
        ("backups/web", "web.tar", "backups/web.tar"),
        ("backups/", "db.tar", "backups/db.tar"),
        ("web", "x" * 251 + ".tar", "web" + "x" * 248 + ".tar"),
    ):
        id = head + new_id(now_ms())
        assert node.ask("PUT", f"/v1/files/{id}?name={name}", b"1").status == 201
        assert version_in(Client(node.url).get(id)).wanted == path


@pytest.mark.heavy
@pytest.mark.parametrize("id", ["web02" + "a" * 24, "web100" + "a" * 24, "web2024" + "a" * 23])
def test_digits_of_a_prefix_are_not_taken_for_a_generated_id(node, id):
    assert node.ask("PUT", f"/v1/files/{id}?name=web03.tar", b"1").status == 201
    assert version_in(Client(node.url).get(id)).wanted == id
