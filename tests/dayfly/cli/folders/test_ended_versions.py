"""A version whose successor has expired stays readable by its id, but nothing takes it for current."""

import json

import pytest

from api.openapi.declare import JSON
from dayfly import Client, NodeRefused
from dayfly.bridges.incoming import store
from dayfly.bridges.rules import BridgeRules
from tests.api.nodes import lone_node
from tests.dayfly.cli.folders.inboxes import inbox, put  # noqa: F401 - a fixture
from tests.dayfly.commands import dayfly
from tests.processes import wait_until

pytestmark = pytest.mark.heavy  # The shortest TTL is 10 s.

ENDED = ("first", "w/second", "site/a", "by-put", "by-send")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("sent") / "site"
    folder.mkdir()
    for name in "ab":
        (folder / name).write_text(name)
    return str(folder)


@pytest.fixture(scope="module")
def node(site):
    with lone_node() as node:
        assert dayfly("send", site, "--node", node.wait_ready().url).code == 0
        for name, data in [("first", b"1"), ("w/second", b"1"), ("w/second", b"2")]:
            put(node, name, data)
        for name in ("by-put", "by-send"):
            put(node, name, b"1")
        for name in ("text", "w/line"):
            assert node.ask("PUT", f"/v1/records/{name}", b"on").status == 201
            assert node.ask("PUT", f"/v1/series/{name}?ttl=10s", b"off").status == 201
            assert node.ask("PUT", f"/v1/records/{name}", b"on").status == 200
        for name in ENDED:
            assert node.ask("PUT", f"/v1/files/{name}?version=1&ttl=10s", b"brief").status == 201
        paths = [f"/v1/files/{name}?spread" for name in ENDED]
        wait_until(lambda: all(node.ask("GET", path).status == 404 for path in paths), "they have expired")
        yield node


def test_a_new_inbox_does_not_save_it(node, inbox, tmp_path):  # noqa: F811
    with inbox(node, tmp_path / "in") as box:
        box.has("site/b", b"b")
        for name in ("first", "w/second"):
            path = box.folder / name
            told = f"{name}: not saved: a later version has replaced it, and is gone"
            wait_until(lambda: told in box.err.read_text() or path.exists(), "it has decided")  # noqa: B023
            assert not path.exists()


@pytest.mark.parametrize("name", ["first", "w/second"])
def test_only_an_exact_job_encodes_it(node, name):
    body = json.dumps({"file_path": name}).encode()
    assert node.ask("POST", "/v1/jobs", body).status == 404
    assert node.ask("POST", "/v1/jobs?exact=1", body).status in (202, 415)  # It is no video.


def test_a_job_encodes_it_by_an_id_that_is_not_the_name(node):
    listed = json.loads(node.ask("GET", "/v1/records?name=w/second").body)["records"]
    (id,) = {record["id"] for record in listed} - {"w/second"}
    assert node.ask("POST", "/v1/jobs", json.dumps({"file_path": id}).encode()).status in (202, 415)


def test_a_repeated_text_is_no_success_while_its_name_has_no_value(node):
    def run(*arguments):
        return dayfly(*arguments, "--node", node.url)

    posted = run("post", "--id", "text", "on")
    assert (posted.code, "dayfly set" in posted.err) == (1, True)
    assert node.ask("POST", "/v1/records", b'{"id":"text","raw":"on"}', content_type=JSON).status == 409
    assert (run("set", "text", "on").code, run("post", "--id", "text", "on").code) == (0, 0)


def test_a_repeated_line_is_skipped_while_its_name_has_no_value(node):
    lines = b'{"id":"w/line","raw":"on"}\n{"id":"w/next","raw":"x"}\n'
    posted = dayfly("post", "--lines", "--json", "--node", node.url, stdin=lines)
    assert (posted.code, "line 1 is skipped" in posted.err, "dayfly set" in posted.err) == (1, True, True)
    assert node.ask("GET", "/v1/records/w/next").status == 200


@pytest.mark.parametrize("wait", [None, 1])
def test_post_many_raises_for_a_repeated_text_whose_name_has_no_value(node, wait):
    with pytest.raises(NodeRefused, match="the name has no value") as caught:
        Client(node.url).post_many(["on"], ids=["w/line"], wait=wait)
    assert caught.value.code == "id-conflict"


def test_a_bridge_takes_the_echo_of_such_a_text_for_a_duplicate(node):
    rules = BridgeRules("mqtt", 86_400_000)
    echo = rules.incoming("w", b"on", {"dayfly-id": "w/line"}, 86_400, 0)
    assert store(Client(node.url), rules, [echo], lambda: 0, print) == {}
    assert node.ask("GET", "/v1/series/w/line").status == 404


def test_a_sent_folder_is_not_complete_without_it_until_it_is_sent_again(node, site, tmp_path):
    def run(*arguments):
        return dayfly(*arguments, "--node", node.url, cwd=tmp_path)

    got = run("get", "site/", "-o", "copy")
    assert (got.code, "site/a: it has expired" in got.err) == (1, True)
    assert (run("send", site).code, run("get", "site/", "-o", "copy").code) == (0, 0)
    assert (tmp_path / "copy/a").read_text() == "a"


def test_an_upload_of_its_bytes_under_its_id_brings_the_name_back(node):
    assert node.ask("PUT", "/v1/files/by-put", b"1").status == 200
    assert dayfly("send", "-", "--id", "by-send", "--node", node.url, stdin=b"1").code == 0
    assert [node.ask("GET", f"/v1/files/{name}").body for name in ("by-put", "by-send")] == [b"1", b"1"]
