"""A post that was accepted before 0.2.0 still succeeds, and the answer names what the node ignored."""

import json
import re

import pytest

from tests.api.live import live
from tests.api.nodes import lone_node
from tests.processes import cluster
from tests.releases.wheels import unpack
from validator import sign
from validator.manifest import FILE_TYPE

JSON, NDJSON = "application/json", "application/x-ndjson"
SIGNED = {"dayfly_signature": sign("x")}
# Fields beside `raw`, the one that is ignored, and the attributes of the record.
FIELDS = [
    ({"tags": {"env": "prod"}, "title": "Door"}, "tags", {"title": "Door"}),
    ({"actions": ["a"]}, "actions", {}),
    ({"wait": True}, "wait", {}),
    ({"title": "two\nlines", "priority": 5}, "title", {"priority": "5"}),
    ({"title": "a" * 3000}, "title", {}),
    ({"title": "a", "signature": sign("x")}, "title", {}),
    ({"title": "a", "attributes": {"title": "b"}}, "title", {"title": "b"}),
    ({"type": 1.5}, "type", {}),
    ({"Raw": "y"}, "Raw", {}),
    ({"TTL": 0}, "TTL", {}),
    ({"ID": 7}, "ID", {}),
    ({"Signature": "Yours, Anna"}, "Signature", {}),
]
# The same for a query and headers, at every route.
BESIDE = [
    ("", {"ttl": "0", "title": "Door"}, "ttl", {"title": "Door"}),
    ("", {"ttl": "2419200"}, "ttl", {}),
    ("?ttl=60", {"x_ttl": "120"}, "x-ttl", {"ttl": "60"}),
    ("?TTL=%22%E4%B8%8A%0D%0A", {}, "ttl", {}),
    ("?title=a%0Ab&tags=c", {}, "title", {"tags": "c"}),
    ("?title=a", {"dayfly_title": "b"}, "title", {"title": "b"}),
    ("", {"title": "\x81"}, "title", {}),
    ("?Wait=forever", {}, "wait", {}),
    ("?Timeout=300", {}, "timeout", {}),
]


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    with cluster() as c:
        c.code = unpack(tmp_path_factory.mktemp("code"), "0.2.0.dev0")
        # That release needs a constant of Linux that conda-forge's Python lacks.
        (c.code / "sitecustomize.py").write_text("import socket; socket.TCP_NOTSENT_LOWAT = 25\n")
        yield c.add(multicast=False).wait_ready()


@pytest.fixture(scope="module")
def new():
    with lone_node() as node:
        yield node.wait_ready()


@pytest.fixture
def post(old, new):
    """Send a request to both releases, check the warning, and return the stored record of today's."""

    def send(ignored, path, body="x", method="POST", **headers):
        for node in (old, new):
            answer = node.ask(method, path, body, **headers)
            receipt = json.loads(answer.body.splitlines()[-1])
            assert receipt.get("status", answer.status) == 201, receipt
        assert f"`{ignored}` was ignored" in receipt["warning"]
        if headers.get("content_type") != NDJSON:
            assert answer.headers["warning"].count(f"`{ignored}` was ignored") == 1
        return new.get(f"/v1/records/{receipt['id']}")

    return send


@pytest.mark.heavy
@pytest.mark.parametrize("kind", [JSON, NDJSON])
def test_a_field_beside_raw(post, kind):
    for fields, ignored, attributes in FIELDS:
        record = post(ignored, "/v1/records", json.dumps({"raw": "x", **fields}), content_type=kind)
        assert (record["raw"], record.get("attributes", {})) == ("x", attributes)


def test_only_its_own_line_of_a_batch_is_warned(new):
    lines = ['{"raw":"x"}'] * 250 + ["", "junk", '{"raw":"x","wait":true}', '{"raw":"x","title":"a"}']
    answer = new.ask("POST", "/v1/records", "\n".join(lines), content_type=NDJSON)
    assert [n for n, line in enumerate(answer.body.splitlines()) if b"warning" in line] == [251]


async def test_a_field_of_a_websocket_message():
    async with live() as it:
        ws = await it.websocket("/v1/ws")
        for fields, ignored, attributes in FIELDS:
            answer = await ws.ask(op="post", raw="x", **fields)
            assert f"`{ignored}` was ignored" in answer["warning"]
            assert it.node.get(answer["id"]).attributes == attributes
        assert "`wait` was ignored" in (await ws.ask(op="ping", wait=True))["warning"]
        assert it.node.admission.totals["rejected"] == 0


@pytest.mark.heavy
@pytest.mark.parametrize("route", ["/v1/records", "/v1/files"])
def test_a_parameter_or_header_beside_a_body(post, route):
    for query, headers, ignored, attributes in BESIDE:
        stored = post(ignored, route + query, **headers).get("attributes", {})
        assert stored == attributes | ({"type": FILE_TYPE} if route == "/v1/files" else {})


@pytest.mark.heavy
def test_a_parameter_that_only_records_have(post):
    assert post("id", "/v1/records/path?id=query", method="PUT")["id"] == "path"
    assert "attributes" not in post("title", "/v1/records?title=a", **SIGNED)
    for name, value in (("raw", "y"), ("attributes", "a"), ("id", "a%0Ab"), ("signature", "of-a-webhook")):
        assert post(name, f"/v1/records?{name}={value}")["raw"] == "x"


@pytest.mark.heavy
@pytest.mark.parametrize("kind", [JSON, NDJSON])
def test_a_parameter_or_header_beside_json(post, kind):
    for name in ("id", "title", "type"):
        record = post(name, f"/v1/records?{name}=a", '{"raw":"x"}', content_type=kind)
        assert record["id"] != "a"
        assert "attributes" not in record
    assert "attributes" not in post("ttl", "/v1/records", '{"raw":"x"}', content_type=kind, ttl="60")


def form(*parts):
    body = b"".join(b"--B\r\nContent-Disposition: form-data; %b\r\n\r\n%b\r\n" % part for part in parts)
    return {"body": body + b"--B--\r\n", "content_type": "multipart/form-data; boundary=B"}


@pytest.mark.heavy
def test_a_field_of_a_form(post):
    file = b'name="file"; filename="a"', b"x"
    for name, value in (("ttl", b"0"), ("encode", b"base64"), ("title", b"a\nb"), ("tags", b"\x81\0")):
        field = b'name="%b"' % name.encode(), value
        for parts in ((field, file), (file, field)):
            assert post(name, "/v1/files", **form(*parts))["attributes"] == {"type": FILE_TYPE}
    late = post("ttl", "/v1/files", **form(file, file, (b'name="ttl"', b"10m")))
    assert late["attributes"] == {"type": FILE_TYPE}


@pytest.mark.heavy
def test_a_version_of_a_file_in_a_series(post):
    assert post("version", "/v1/files?version=1", dayfly_series="s")["attributes"]["series"] == "s"


@pytest.mark.heavy
def test_routes_without_a_receipt_warn_in_a_header(old, new):
    original = json.dumps({"id": "a", "ID": "b", "raw": "x", "signature": sign("x")})
    for node in (old, new):
        upload = node.ask("POST", "/v1/uploads", tus_resumable="1.0.0", upload_length="1", ttl="0")
        posted = node.ask("POST", "/postNewData", original)
        assert (upload.status, posted.status) == (201, 200)
    assert "`ttl` was ignored" in upload.headers["warning"]
    assert "`ID` was ignored" in posted.headers["warning"]


@pytest.mark.heavy
def test_what_1ab1b01_refused_is_still_refused(old, new):
    for node in (old, new):
        for path, body, headers in (
            ("/v1/records?ttl=0", "x", {}),
            ("/v1/records?wait=forever", "x", {}),
            ("/v1/files?ttl=0", "x", {}),
            ("/v1/files?encode=base64", "x", {}),
            ("/v1/records?ttl=60", '{"raw":"x"}', {"content_type": JSON}),
            ("/v1/records", '{"raw":"x"}', {"content_type": JSON, "dayfly_title": "a"}),
            ("/v1/records", '{"raw":"x","ttl":0,"title":"a"}', {"content_type": JSON}),
            ("/v1/records", '{"raw":"x","signature":"wrong","title":"a"}', {"content_type": JSON}),
        ):
            assert node.ask("POST", path, body, **headers).status == 400, path


def test_a_series_ignores_nothing(new):
    assert new.ask("PUT", "/v1/series/a/b?in=1h", "x", ttl="0").json()["code"] == "bad-ttl"
    assert new.ask("PUT", "/v1/series/a/b?title=a", "x", title="b").status == 400


def test_a_ttl_header_that_can_be_used_is_used(new):
    receipt = new.ask("POST", "/v1/records", "x", ttl="60").json()
    assert (receipt["expires_at"] - receipt["time_stamp"], "warning" in receipt) == (60_000, False)


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("path", "headers", "fields", "ignored"),
    [
        ("/t?Priority=P1&Title=Door", {}, None, ["Priority"]),
        ("/t?Email=a&Icon=b&title=Door", {}, None, ["Email", "Icon"]),
        ("/t", {"dayfly_priority": "P1", "dayfly_title": "Door"}, None, ["dayfly-priority"]),
        ("/", {}, {"at": "home", "Title": "Door"}, ["at"]),
        ("/", {}, {"Tags": "a", "title": "Door"}, ["Tags"]),
    ],
)
def test_a_name_that_ntfys_routes_have_learned_since(old, new, path, headers, fields, ignored):
    body = json.dumps({"topic": "t", "message": "x", **fields}) if fields else "x"
    for node in (old, new):
        answer = node.ask("POST", path, body, **headers)
        assert (answer.status, answer.json()["message"]) == (200, "x")
    assert answer.json()["title"] == "Door"
    assert re.findall("`([^`]*)` was ignored", answer.json()["warning"]) == ignored
    assert new.ask("POST", "/t?priority=P1&Title=Door", "x").json()["code"] == 40007
