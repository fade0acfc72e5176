"""`dayfly get DIR/` succeeds only with the whole folder, and says at once what it cannot have."""

import json
import os
import stat
import subprocess
import time
from hashlib import sha256

import pytest

from dayfly.cli.folders import getting, sending
from dayfly.cli.folders.contents import find_contents
from dayfly.cli.folders.getting import save_contents
from dayfly.cli.main import cli
from dayfly.client import Client, NodeUnreachable, exchange, transfer
from dayfly.client.files import download
from dayfly.client.files.folders import put_index, read_folder
from node.names.shortened import name_for
from tests.api.nodes import lone_node
from tests.dayfly.cli.folders.trees import read, write
from tests.dayfly.commands import COMMAND, ENVIRONMENT
from tests.files import noise, post_manifest, put, wait_state
from tests.processes import cluster, wait_until
from validator.folder_index import FolderIndex, IndexedFile


@pytest.fixture(scope="module")
def node():
    with lone_node() as node:
        yield node.wait_ready()


def run(node, *arguments):
    """Run a command in this process, and return its exit code."""
    try:
        cli.main([*map(str, arguments), "--node", node.url], "dayfly", standalone_mode=False)
    except SystemExit as end:
        return end.code
    return 0


@pytest.mark.heavy
def test_an_announcement_lives_as_long_as_a_file_that_followed_it(node, tmp_path, capsys):
    client = Client(node.url)
    idle = put_index(client, "idle/", FolderIndex(origin="o", coming=["a"]), ttl="10s")
    broken = put_index(client, "broken/", FolderIndex(origin="o", coming=["a", "b"]), ttl="10s")
    put(node, "broken/a", b"a")
    paths = [f"{'d' * 200}/{letter * 100}" for letter in "ab"]
    long = put_index(client, "long/", FolderIndex(origin="o", coming=paths), ttl="10s")
    put(node, name_for(f"long/{paths[0]}"), b"a")
    time.sleep(max(each.expires_at for each in (idle, broken, long)) / 1000 - time.time() + 0.1)
    for prefix in ("broken/", "long/"):
        assert run(node, "get", prefix, "-o", tmp_path) == 1
        assert "its first send has not finished" in capsys.readouterr().err
    assert read_folder(client, "idle/").unfinished == []


@pytest.fixture
def announcements(monkeypatch):
    """The announcements of a send whose first upload takes 20 s by its clock."""
    announcements, late_ms, store = [], [0], sending.store_small

    def note(client, prefix, index, **options):
        if index.coming:
            announcements.append(index.coming)
        return put_index(client, prefix, index, **options)

    def held_up(*arguments):
        late_ms[0] = 20_000
        return store(*arguments)

    monkeypatch.setattr(sending, "put_index", note)
    monkeypatch.setattr(sending, "store_small", held_up)
    monkeypatch.setattr(sending, "now_ms", lambda: int(time.time() * 1000) + late_ms[0])
    return announcements


def test_a_send_that_is_held_up_announces_itself_again(node, tmp_path, announcements):
    assert run(node, "send", write(tmp_path / "slow", {"a": b"a"}), "--ttl", "30s") == 0
    assert announcements == [["a"], ["a"]]


@pytest.mark.heavy
def test_a_send_announces_itself_again_within_the_ttl_of_the_cluster(tmp_path, announcements):
    # The copy is uploaded after the first file has been stored.
    folder = write(tmp_path / "slow", {"a": b"same", "copy": b"same"})
    with lone_node("--ttl", "30s") as node:
        assert run(node.wait_ready(), "send", folder) == 0
    assert len(announcements) == 2


@pytest.mark.heavy
def test_a_file_that_an_earlier_retraction_removes_is_missing_and_logged(tmp_path, capsys):
    with cluster() as nodes:
        amber = nodes.add("--data-dir", str(tmp_path / "amber")).wait_ready()
        assert run(amber, "send", write(tmp_path / "old/ret", {"x": b"old"})) == 0
        assert run(amber, "retract", "ret/") == 0
        amber.kill()
        birch = nodes.add().wait_ready()
        assert run(birch, "send", write(tmp_path / "ret", {"x": b"x", "z": b"z"})) == 0
        amber.start()
        wait_until(lambda: birch.ask("HEAD", "/v1/files/ret/x").status == 410, "the nodes have met")
        assert run(birch, "get", "ret/", "-o", tmp_path / "copy") == 1
        assert "left out ret/x: " in capsys.readouterr().err
        birch.wait_logged("an earlier retraction of its id has removed a file")
        assert '"ret/x"' in birch.log.read_text()
        assert run(birch, "send", tmp_path / "ret") == 0
        assert run(birch, "get", "ret/", "-o", tmp_path / "copy") == 0
    assert read(tmp_path / "copy") == {"x": b"x", "z": b"z"}


def test_get_warns_if_an_empty_send_hides_files(node, tmp_path, capsys):
    disk = write(tmp_path / "disk", {"a": b"a"})
    assert run(node, "send", disk, "--prefix", "backup/") == 0
    (disk / "a").unlink()
    assert run(node, "send", disk, "--prefix", "backup/") == 0
    for prefix in ("backup/disk/", "backup/"):
        capsys.readouterr()
        assert run(node, "get", prefix, "-o", tmp_path / "copy") == 0
        assert "warning: the latest send of backup/disk/ had no files" in capsys.readouterr().err
    assert run(node, "retract", "backup/disk/a") == 0
    assert run(node, "get", "backup/", "-o", tmp_path / "copy") == 0
    assert "warning" not in capsys.readouterr().err


@pytest.mark.heavy
def test_a_read_only_folder_can_be_got_again(node, tmp_path):
    source, copy = write(tmp_path / "ro", {"a": b"1"}), tmp_path / "copy"
    source.chmod(0o555)
    assert run(node, "send", source) == 0
    assert run(node, "get", "ro/", "-o", copy) == 0
    source.chmod(0o755)
    write(source, {"a": b"2", "new": b"n"}).chmod(0o555)
    assert run(node, "send", source) == 0
    command = [*COMMAND, "get", "ro/", "-o", str(copy), "--force", "--node", node.url]
    if os.geteuid() == 0:
        command = ["setpriv", "--bounding-set", "-dac_override,-dac_read_search", *command]
    got = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, timeout=30, check=False)
    assert got.returncode == 0, got.stderr
    assert read(copy) == {"a": b"2", "new": b"n"}
    assert stat.S_IMODE(copy.stat().st_mode) == 0o555


@pytest.mark.heavy
def test_files_without_a_source_cost_one_wait_and_are_named_at_once(node, tmp_path, monkeypatch):
    for number in range(12):
        post_manifest(node, f"lost/{number}", size=1, sha256=f"{number:064x}")
    put(node, "lost/last", b"here")
    asked, told, ask = [], [], transfer.FileTransfer.ask

    def spy(self, method, path, *more, **options):
        if path.endswith("?exact=1"):
            asked.append(path)
        if "last" in path:
            wait_until(lambda: told, "a lost file is named before the end")
        return ask(self, method, path, *more, **options)

    monkeypatch.setattr(transfer.FileTransfer, "ask", spy)
    monkeypatch.setattr(getting, "small_batches", lambda files: [])
    monkeypatch.setattr(getting, "tell", told.append)
    assert run(node, "get", "lost/", "-o", tmp_path) == 1
    assert len(asked) <= 5  # one for each worker, and the file that is there
    assert len(told) == 12
    assert read(tmp_path) == {"last": b"here"}


@pytest.mark.heavy
@pytest.mark.parametrize("is_silent", [False, True], ids=["refuses", "is silent"])
def test_a_redirect_to_a_node_out_of_reach_is_no_outage(tmp_path, monkeypatch, is_silent):
    with cluster() as nodes:
        amber, birch = nodes.add("--files", "all"), nodes.add("--files", "all", "--files-max", "1MiB")
        nodes.wait_linked()
        for number in range(12):
            put(amber, f"g/{number}", noise(2**20 + 1, number))
        for number in range(12):
            wait_state(birch, f"g/{number}", "no-room")
        attempts, connect = [], exchange.connect

        def only_birch(address, connection):
            if address.node != birch.url:
                attempts.append(address.node)
                raise NodeUnreachable("cannot connect")
            connect(address, connection)

        monkeypatch.setattr(exchange, "connect", only_birch)
        monkeypatch.setattr(transfer, "STALL_S", 1)
        if is_silent:
            monkeypatch.setattr(download, "_SILENT_S", 0)
        client = Client(birch.url)
        saved = save_contents(client, find_contents(client, "g/"), tmp_path, False, None)
    assert len(saved.problems) == 12
    assert len(attempts) <= (4 if is_silent else 12)


def test_an_entry_that_was_retracted_before_its_index_is_missing(node):
    put(node, "early/x", b"x")
    assert node.ask("DELETE", "/v1/files/early/x").status == 200
    time.sleep(0.005)
    entry = IndexedFile("x", "early/x", 1, sha256(b"x").hexdigest())
    put_index(Client(node.url), "early/", FolderIndex(origin="o", files=[entry]))
    assert json.loads(node.ask("GET", "/v1/folders/early/").body)["missing"] == ["x"]
