"""What programs for earlier releases do, beyond the names that `test_surface.py` holds."""

import json
import subprocess
import sys
from urllib.parse import quote

import pytest

import dayfly as package
import node.client
from node.client import Client, NodeRefused, NodeUnreachable
from tests.api.nodes import lone_node
from tests.processes import ROOT
from validator import sign

DOTTED = [".env", ".", "..", ".a/b", "../a", ".media", ".later", ".mediax/a", ".Media/a", "a/.media/b"]


@pytest.fixture(scope="module")
def running():
    with lone_node() as started:
        yield started.wait_ready()


def dayfly(running, command, *arguments):
    line = [sys.executable, "-m", "node", command, "--node", running.url, *arguments]
    return subprocess.run(line, cwd=ROOT, capture_output=True, text=True, timeout=60, check=False)


def printed_ids(done):
    assert done.returncode == 0, done.stderr
    return [json.loads(line)["id"] for line in done.stdout.splitlines()]


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("id", DOTTED)
def test_an_id_with_a_dot_is_like_any_other(running, id):
    client = Client(running.url)
    cursor = running.get("/v1/records?since=now")["next"]
    tag = running.ask("POST", "/listAllRecentData").headers["etag"]
    client.post("needle", id=id)
    assert client.get(id).raw == "needle"
    assert [record.id for record in client.list(prefix=id, search="needle")] == [id]
    assert id in [record["id"] for record in running.listing()]
    assert running.ask("POST", "/listAllRecentData").headers["etag"] != tag
    with client.watch(since=cursor) as watch:
        assert next(watch).id == id
    assert client.retract(id).held
    assert running.ask("GET", f"/v1/records/{quote(id, safe='')}").status == 410
    assert running.get(f"/v1/records?since={cursor}")["retracted"] == [id]


@pytest.mark.heavy
def test_the_original_route_files_and_commands_take_a_leading_dot(running, tmp_path):
    original = json.dumps({"id": ".x/original", "raw": "a", "signature": sign("a")})
    assert running.ask("POST", "/postNewData", original).status == 200
    assert dayfly(running, "post", "--id", ".x/command", "a").returncode == 0
    assert running.ask("PUT", "/v1/files/.x/file", b"\0bytes").status == 201
    listed = printed_ids(dayfly(running, "list", "--prefix", ".x/"))
    assert listed == [".x/original", ".x/command", ".x/file"]
    client = Client(running.url)
    assert [file.id for file in client.files(prefix=".x/")] == [".x/file"]
    client.fetch(".x/file", tmp_path / "got")
    assert (tmp_path / "got").read_bytes() == b"\0bytes"
    client.retract(".x/file")
    assert running.ask("GET", "/v1/files/.x/file").status == 410


@pytest.mark.parametrize("id", [".media/a", ".later/a"])
def test_two_prefixes_are_reserved(running, id):
    client = Client(running.url)
    for attempt in (lambda: client.post("a", id=id), lambda: client.retract(id)):
        with pytest.raises(NodeRefused, match=r"\.media/ or \.later/") as refused:
            attempt()
        assert refused.value.code == "bad-id"


@pytest.mark.heavy
def test_list_limit_pages_from_the_oldest(running):
    running.post_batch(["a"] * 3, "paged/")
    first = dayfly(running, "list", "--prefix", "paged/", "--limit", "1")
    assert printed_ids(first) == ["paged/0"]
    cursor = json.loads(first.stdout)["cursor"]
    assert printed_ids(dayfly(running, "list", "--since", cursor, "--limit", "1")) == ["paged/1"]
    both = dayfly(running, "list", "--limit", "1", "--last", "1")
    assert (both.returncode, "not both" in both.stderr) == (2, True)


def test_the_old_imports_work():
    from node.client import Page, Record, trio_client
    from node.trio_client import TrioClient, TrioWatch

    assert (Record, Page) == (node.client.ReceivedRecord, node.client.RecordPage)
    assert (package.Record, package.Page) == (Record, Page)
    assert (TrioClient, TrioWatch) == (trio_client.TrioClient, trio_client.TrioWatch)


def test_a_timeout_of_none_is_the_default(running, monkeypatch):
    monkeypatch.setattr("node.client.client.RESPONSE_TIMEOUT_S", 0.05)
    with pytest.raises(NodeUnreachable):
        Client(running.url, timeout_s=None).show("/v1/records?since=now&prefix=silent/&wait=5s")


@pytest.mark.parametrize(
    ("path", "content_type"),
    [
        ("/v1/records", "application/json"),
        ("/v1/records", "application/x-ndjson"),
        ("/postNewData", "application/json"),
    ],
)
def test_json_of_the_stated_depth_is_accepted(running, path, content_type):
    inner = running.get("/v1/node")["limits"]["json_depth_max"] - 1
    id = f"deep{path}/{content_type}"
    unknown = json.loads("[" * inner + "]" * inner)
    body = json.dumps({"id": id, "raw": "a", "signature": sign("a"), "unknown": unknown})
    running.ask("POST", path, body, content_type=content_type)
    assert Client(running.url).get(id).raw == "a"
