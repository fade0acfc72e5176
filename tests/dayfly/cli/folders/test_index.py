"""`dayfly get DIR/` gives the folder that its indexes describe, and no index leads outside of it."""

import json
import os
import stat
import time
import unicodedata
from functools import partial
from hashlib import sha256
from io import BytesIO
from random import Random
from urllib.parse import quote

import msgspec
import pytest

from dayfly.cli.folders.contents import find_contents
from dayfly.cli.folders.getting import save_contents
from dayfly.client import Client
from dayfly.client.files.folders import put_index, read_folder, retract_indexes
from dayfly.client.transfer import FileTransfer
from tests.api.access.endpoints import ADMIN, private_node
from tests.api.nodes import lone_node
from tests.dayfly.commands import answering, dayfly
from tests.processes import wait_until
from validator.folder_index import (
    BadIndex,
    FolderIndex,
    IndexedFile,
    IndexedFolder,
    parse_index,
)

IN_2017_MS = 1_500_000_000_123
ENTRY = {"path": "a", "id": "bad/a", "size": 1, "sha256": "0" * 64, "mode": 0o644, "mtime_ms": 0}
HOSTILE = [
    *({"files": [ENTRY | {"path": path}]} for path in ("../a", "a/../../b", "/etc/a", "", "a//b", "a\0")),
    {"files": [ENTRY | {"id": "other/a"}]},
    {"files": [ENTRY | {"mode": 0o4755}]},
    {"folders": [{"path": "a", "mode": 0o2755}]},
    {"folders": [{"path": ".."}]},
    {"folders": [{"path": "a"}] * 1_000_000},
    {"version": 2},
]


@pytest.fixture(scope="module")
def node():
    with lone_node() as node:
        yield node.wait_ready()


class Sender:
    """Speaks to the node as `send` does."""

    def __init__(self, node, target):
        self.node, self.client, self.target = node, Client(node.url), target

    def upload(self, name, data):
        return json.loads(self.node.ask("PUT", f"/v1/files/{quote(name)}?version=1", data).body)["id"]

    def send(self, prefix, files, origin="laptop", modes=None, more=(), ttl=None, **fields):
        entries = [
            IndexedFile(
                path,
                self.upload(prefix + path, data),
                len(data),
                sha256(data).hexdigest(),
                (modes or {}).get(path),
                IN_2017_MS,
            )
            for path, data in files.items()
        ]
        index = FolderIndex(origin=origin, files=[*entries, *more], **fields)
        return put_index(self.client, prefix, index, ttl=ttl)

    def get(self, prefix, root=None):
        """Return the files, and the names that were left out."""
        self.root = root or self.target / str(len(os.listdir(self.target)))
        saved = save_contents(self.client, find_contents(self.client, prefix), self.root, False, None)
        assert saved.stop is None
        paths = [path for path in self.root.rglob("*") if path.is_file()]
        return {path.relative_to(self.root).as_posix(): path.read_bytes() for path in paths}, {
            *saved.problems
        }


@pytest.fixture
def sender(node, tmp_path):
    return Sender(node, tmp_path)


def described(path):
    return stat.S_IMODE(path.stat().st_mode), path.stat().st_mtime_ns // 1_000_000


def test_modes_times_and_empty_folders_come_also_for_a_part_or_a_parent(sender):
    files, modes = {"key": b"k", "bin/run": b"r"}, {"key": 0o600, "bin/run": 0o755}
    folders = {"": 0o750, "bin": 0o555, "refs": 0o700, "refs/tags": 0o775}
    listed = [IndexedFolder(path, mode, IN_2017_MS) for path, mode in folders.items()]
    sender.send("up/tree/", files, modes=modes, folders=listed)
    for prefix, below in (("up/tree/", ""), ("up/", "tree/")):
        assert sender.get(prefix) == ({below + path: data for path, data in files.items()}, set())
        for path, mode in (modes | folders).items():
            assert described(sender.root / below / path) == (mode, IN_2017_MS)
    assert sender.get("up/tree/bin/") == ({"run": b"r"}, set())
    assert sender.get("up/tree/refs/tags/") == ({}, set())


@pytest.mark.heavy
def test_what_an_origin_has_dropped_stays_away_and_the_files_of_others_come(sender, node):
    sender.send("moved/", {"draft/a": b"a", "x/a": b"1", "both": b"b", "edited": b"1", "back": b"1"})
    sender.send("moved/", {"both": b"b", "phone": b"p"}, origin="phone")
    for _ in range(2):
        sender.send("moved/", {"final/a": b"a", "x": b"2", "edited": b"1", "secret": b"s"})
    later = {"curl": b"c", "edited": b"2", "back": b"2"}
    for path, data in later.items():
        sender.upload(f"moved/{path}", data)
    node.ask("DELETE", "/v1/files/moved/secret")
    assert sender.get("moved/") == ({"final/a": b"a", "x": b"2", "both": b"b", "phone": b"p"} | later, set())
    assert not [record for record in node.get("/v1/records")["records"] if record["id"].startswith(".")]


@pytest.mark.heavy
def test_a_dropped_file_returns_however_its_bytes_are_uploaded_again(sender, node):
    def batch(name, data, held):
        line = {"id": name, "size": len(data), "sha256": sha256(data).hexdigest(), "held": held}
        node.ask("POST", "/v1/file-batches", json.dumps(line).encode() + b"\n" + data * (not held))

    def tus(name, data):
        headers = {"tus-resumable": "1.0.0", "upload-length": str(len(data))}
        headers["content-type"] = "application/offset+octet-stream"
        node.ask("POST", f"/v1/uploads?id={name}", data, **headers)

    ways = {
        "put": lambda name, data: node.ask("PUT", f"/v1/files/{name}", data),
        "version": sender.upload,
        "tus": tus,
        "batch": partial(batch, held=False),
        "held": partial(batch, held=True),
        "send": lambda name, data: sender.client.send(BytesIO(data), name=name, id=name, version=True),
    }
    files = {way: way.encode() for way in ways}
    sender.send("again/", files | {"dropped": b"d"})
    sender.send("again/", {})
    for way, upload in [*ways.items()] * 2:
        upload(f"again/{way}", files[way])
    assert sender.get("again/") == (files, set())
    assert [len([*sender.client.history(f"again/{way}")]) for way in ways] == [2] * len(ways)


def test_an_index_outlives_the_files_that_it_hides_and_a_repeat_stores_nothing(sender, node):
    sender.send("life/", {"old": b"o"})
    receipt = sender.send("life/", {}, ttl="10s")
    assert receipt.expires_at >= node.get("/v1/files/life/old?spread")["expires_at"]
    assert sender.send("life/", {}, ttl="10s") == receipt


def test_what_is_missing_or_was_left_out_is_named(sender):
    expired = IndexedFile("gone", "part/gone", 1, "0" * 64)
    sender.send("part/", {"a": b"a"}, more=[expired], left_out=["log"], special=["link"])
    assert sender.get("part/") == ({"a": b"a"}, {"part/gone", "part/log"})


@pytest.mark.heavy
def test_small_files_come_in_one_request(sender, monkeypatch):
    files = {f"{number}": b"%d" % number for number in range(8)}
    sender.send("many/", files)
    paths, get = [], FileTransfer.ask
    monkeypatch.setattr(
        FileTransfer, "ask", lambda *given, **more: paths.append(given[2]) or get(*given, **more)
    )
    for _ in range(2):  # the second time, all are there
        assert sender.get("many/", sender.target / "copy") == (files, set())
        assert len([path for path in paths if not path.startswith("/v1/folders/")]) == 1


@pytest.mark.heavy
def test_an_unfinished_send_leaves_the_last_whole_folder(sender):
    sender.send("cut/", {}, coming=["a", "b"])
    sender.upload("cut/a", b"1")
    assert sender.get("cut/") == ({"a": b"1"}, {"cut/", "cut/b"})
    sender.send("cut/", {"a": b"1", "b": b"1"})
    sender.send("cut/", {}, coming=["a", "b", "new"])
    sender.upload("cut/a", b"2")
    sender.upload("cut/new", b"2")
    assert sender.get("cut/") == ({"a": b"1", "b": b"1"}, set())
    sender.send("cut/", {"a": b"2", "b": b"2"})
    assert sender.get("cut/") == ({"a": b"2", "b": b"2"}, set())


def test_without_an_index_the_newer_of_a_file_and_a_folder_wins_in_either_spelling(sender):
    decomposed = unicodedata.normalize("NFD", "Café/")
    for path in ("x/a", "notes", "x", "notes/a"):
        record = sender.node.get(f"/v1/records/{quote(sender.upload(decomposed + path, b'1'))}")
        wait_until(lambda: time.time() * 1000 > record["time_stamp"] + 1, "a millisecond has passed")  # noqa: B023
    assert sender.get("Café/") == ({"x": b"1", "notes/a": b"1"}, {f"{decomposed}x/a", f"{decomposed}notes"})


def test_a_retracted_folder_leaves_no_index_with_its_names(sender, node, tmp_path):
    folders = [IndexedFolder("sub"), IndexedFolder("sub/empty")]
    sender.send("wrong/", {"keep": b"k", "sub/secret": b"s"}, folders=folders, special=["sub/link"])
    retract_indexes(sender.client, "wrong/sub/", {})
    assert b"sub" not in node.ask("GET", "/v1/folders/wrong/").body
    assert [file["path"] for file in node.get("/v1/folders/wrong/")["files"]] == ["keep"]
    assert dayfly("retract", "wrong/", DAYFLY_NODE=node.url).code == 0
    assert retract_indexes(sender.client, "wrong/", {}).indexes == 0


def test_links_in_the_target_lead_nowhere(sender, tmp_path):
    """`get` follows no symbolic link inside the folder, and changes no mode or time through one."""
    outside, root = tmp_path / "outside", tmp_path / "root"
    for folder in (outside, root):
        folder.mkdir(0o700)
    (outside / "same").write_bytes(b"s")
    (root / "link").symlink_to(outside)
    (root / "same").symlink_to(outside / "same")
    before = described(outside), described(outside / "same")
    folders = [IndexedFolder(path, 0o777, 0) for path in ("", "link", "link/made")]
    sender.send("links/", {"link/a": b"a", "same": b"s"}, modes={"same": 0o777}, folders=folders)
    assert sender.get("links/", root)[1] == {f"links/{p}" for p in ("link/", "link/made/", "link/a", "same")}
    assert (os.listdir(outside), described(outside), described(outside / "same")) == (["same"], *before)
    assert described(root)[0] == 0o700


@pytest.mark.heavy
def test_the_node_and_the_command_refuse_a_hostile_index(node):
    """`get` checks the node's answer by the node's own rules, so a lying member gains nothing."""
    for fields in HOSTILE:
        body = msgspec.json.encode({"version": 1, "origin": "o"} | fields)
        assert node.ask("PUT", "/v1/folders/bad/", body).status == 400, body[:200]
        answer = b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body)
        with answering(answer) as url, pytest.raises(BadIndex):
            read_folder(Client(url), "bad/")
    assert find_contents(Client(node.url), "bad/") is None


async def test_a_token_reaches_only_its_own_part_of_an_index(monkeypatch):
    index = {"origin": "o", "folders": [{"path": "own/a"}, {"path": "SECRET"}], "left_out": ["SECRET"]}
    index["special"] = ["SECRET"]
    index["files"] = [ENTRY | {"path": "SECRET", "id": "in/x"}, ENTRY | {"path": "own/b", "id": "in/SECRET"}]
    index["files"][1]["sha256"] = sha256(b"x").hexdigest()
    async with private_node() as endpoints:
        await endpoints.json("PUT /v1/files/in/SECRET", ADMIN, b"x")
        await endpoints.json("PUT /v1/folders/in/", ADMIN, json.dumps(index).encode())
        await endpoints.json("PUT /v1/folders/in/SECRET/", ADMIN, b'{"origin": "o", "coming": ["a"]}')
        token = await endpoints.token(read=("in/own/",), post=("in/own/",), retract=("in/own/",))
        for prefix in ("in/", "in/own/"):
            view = await endpoints.json(f"GET /v1/folders/{prefix}", token)
            assert [prefix + folder["path"] for folder in view["folders"]] == ["in/own/a"]
            assert "SECRET" not in str(view)
        for method in ("PUT", "DELETE"):
            assert (await endpoints.ask(f"{method} /v1/folders/in/", token, b'{"origin":"o"}')).status == 403
        monkeypatch.setattr("node.apps.files.indexes.INDEX_BYTES_MAX", 0)  # No index can be read now.
        assert (await endpoints.json("GET /v1/folders/in/", token))["unreadable"] == ["in/"]


@pytest.mark.heavy
async def test_a_token_that_only_posts_can_hide_a_file_until_another_origin_lists_it():
    """This is a known limit: origins are not tied to tokens. The file stays readable by its name."""
    file = ENTRY | {"id": "in/a", "sha256": sha256(b"x").hexdigest()}
    async with private_node() as endpoints:
        await endpoints.json("PUT /v1/files/in/a", ADMIN, b"x")
        token = await endpoints.token(post=("in/",))

        async def paths_after(sender, **index):
            await endpoints.json("PUT /v1/folders/in/", sender, json.dumps(index).encode())
            view = await endpoints.json("GET /v1/folders/in/", ADMIN)
            assert view["named"] == ["in/a"]  # so `get` does not take it from the listing
            return [each["path"] for each in view["files"]]

        assert await paths_after(token, origin="o", files=[file]) == ["a"]
        assert await paths_after(token, origin="o") == []
        assert (await endpoints.ask("GET /v1/files/in/a", ADMIN)).body == b"x"
        assert await paths_after(ADMIN, origin="owner", files=[file]) == ["a"]
        assert await paths_after(token, origin="owner") == []


def test_an_index_makes_no_private_file_public(sender, tmp_path):
    (tmp_path / "key").write_bytes(b"k")
    (tmp_path / "key").chmod(0o600)
    sender.send("private/", {"key": b"k"}, modes={"key": 0o666})
    assert sender.get("private/", tmp_path) == ({"key": b"k"}, set())
    assert described(tmp_path / "key") == (0o600, IN_2017_MS)


@pytest.mark.heavy
def test_the_parser_accepts_only_safe_indexes_whatever_the_bytes():
    random, accepted = Random(47), 0
    good = msgspec.json.encode({"origin": "o", "files": [ENTRY], "folders": [{"path": "d/e", "mode": 448}]})
    pieces = [
        b"..",
        b"/",
        b"../",
        b".",
        b"\\u0000",
        b"\\ud800",
        b"\xff",
        b"9" * 30,
        b"-",
        b"[" * 999,
        b"7",
        b"",
    ]
    for _ in range(5_000):
        data = bytearray(good)
        for _ in range(random.randint(1, 3)):
            at = random.randrange(len(data))
            data[at : at + random.randrange(3)] = random.choice(pieces)
        try:
            index = parse_index(bytes(data), "bad/")
        except BadIndex:
            continue
        accepted += 1
        assert all(file.id.startswith("bad/") and file.path for file in index.files)
        for entry in (*index.files, *index.folders):
            assert not entry.path or not {"", ".", ".."} & {*entry.path.split("/")}
            assert "\0" not in entry.path
            assert 0 <= (entry.mode or 0) <= 0o777
    assert accepted > 50
