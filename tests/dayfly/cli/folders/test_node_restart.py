"""A folder's transfer outlasts a restart of its node, and a starting node does not overlook its indexes."""

import sys
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256

import pytest

from dayfly.cli.folders import sending
from dayfly.cli.folders.contents import find_contents
from dayfly.cli.folders.getting import save_contents
from dayfly.cli.main import cli
from dayfly.client import Client
from tests.api.nodes import lone_node
from tests.dayfly.commands import dayfly

pytestmark = pytest.mark.heavy

SLOW_SCAN = """
import runpy, sys, time
from storage.files.blob_store import BlobStore
scan = BlobStore.open
BlobStore.open = lambda store: time.sleep(3) or scan(store)
sys.argv = sys.argv[3:]
runpy.run_module("dayfly", run_name="__main__")
"""


@pytest.fixture
def folder(tmp_path):
    (folder := tmp_path / "p").mkdir()
    for name in "ab":
        (folder / name).write_text(name)
    return folder


@pytest.fixture
def node(tmp_path):
    with lone_node("--data-dir", str(tmp_path / "data")) as node:
        yield node.wait_ready()


def restart(node):
    node.kill()
    node.start()


def test_send_and_get_wait_for_a_node_that_restarts_between_two_requests(node, folder, tmp_path, monkeypatch):
    def after_restart(function):
        return lambda *arguments, **options: restart(node) or function(*arguments, **options)

    for step in ("store_small", "put_index"):
        monkeypatch.setattr(sending, step, after_restart(getattr(sending, step)))
    cli.main(["send", str(folder), "--node", node.url], "dayfly", standalone_mode=False)
    contents = find_contents(client := Client(node.url), "p/")
    restart(node)
    saved = save_contents(client, contents, tmp_path / "copy", False, None)
    assert (saved.stop, saved.results) == (None, {"saved": 2})


def test_a_node_that_still_scans_its_files_neither_gives_a_dropped_one_nor_denies_one(node, folder, tmp_path):
    assert dayfly("send", str(folder), "--node", node.url).code == 0
    (folder / "a").unlink()
    assert dayfly("send", str(folder), "--node", node.url).code == 0
    node.prefix = (sys.executable, "-c", SLOW_SCAN)
    restart(node)
    node.wait_ready()
    with ThreadPoolExecutor() as pool:
        by_hash = pool.submit(node.ask, "GET", f"/v1/blobs/{sha256(b'b').hexdigest()}")
        by_name = pool.submit(
            node.ask, "POST", "/v1/jobs", '{"file_path": "b"}', content_type="application/json"
        )
        assert [*find_contents(Client(node.url), "p/").files] == ["b"]
    assert by_hash.result().body == b"b"
    assert by_name.result().status != 404


def test_a_node_that_still_scans_its_files_knows_their_jobs(tmp_path):
    with lone_node("--data-dir", str(tmp_path), "--encoders", "0") as node:
        assert node.wait_ready().ask("PUT", "/v1/files/a.mp4", "film", content_type="video/mp4").status == 201
        (job,) = node.ask("GET", "/v1/jobs").json()["jobs"]
        node.prefix = (sys.executable, "-c", SLOW_SCAN)
        restart(node)
        node.wait_ready()
        path = f"/v1/jobs/{job['key']}"
        requests = (("GET", "/v1/jobs"), ("POST", f"{path}/retry"), ("DELETE", path))
        with ThreadPoolExecutor() as pool:
            listed, retried, cancelled = pool.map(lambda request: node.ask(*request), requests)
    assert [each["key"] for each in listed.json()["jobs"]] == [job["key"]]
    assert (retried.status, cancelled.status) == (200, 200)
