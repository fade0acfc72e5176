"""What a text that is put under a name becomes, and what it may not replace."""

import pytest

from dayfly import Client, NodeRefused
from tests.api.nodes import lone_node
from tests.dayfly.commands import dayfly


@pytest.fixture(scope="module")
def node():
    with lone_node() as node:
        yield node.wait_ready()


def put(node, target, raw, **headers):
    return node.ask("PUT", f"/v1/series/{target}", raw, **headers)


def outcome(answer):
    return answer.status, answer.json().get("code") or answer.json()["id"]


def test_a_text_does_not_replace_a_file_until_that_is_retracted(node):
    for body in ("one", "two"):
        assert node.ask("PUT", "/v1/files/inbox/a.pdf?version=1", body).status == 201
        assert outcome(put(node, "inbox/a.pdf", "hi")) == (409, "id-conflict")
    with Client(node.url) as client, pytest.raises(NodeRefused, match="is a file"):
        client.set("inbox/a.pdf", "hi")
    refused = dayfly("set", "--node", node.url, "inbox/a.pdf", "hi")
    assert refused.code == 1
    assert "retract it first" in refused.err
    assert node.ask("GET", "/v1/files/inbox/a.pdf").body == b"two"
    node.ask("DELETE", "/v1/series/inbox/a.pdf")
    assert put(node, "inbox/a.pdf", "hi").status == 201


def test_a_later_version_is_no_attachment_although_ntfy_could_have_its_name(node, tmp_path):
    for body in ("one", "two"):
        assert node.ask("PUT", "/v1/files/inbox/report?version=1", body).status == 201
    assert outcome(put(node, "inbox/report", "hi")) == (409, "id-conflict")
    node.ask("DELETE", "/v1/files/inbox/report?exact=1")  # The first version is gone, as after a day.
    (path := tmp_path / "report").write_text("three")
    assert dayfly("send", "--node", node.url, "--prefix", "inbox/", str(path)).code == 0
    assert outcome(put(node, "inbox/report", "hi")) == (409, "id-conflict")


def test_a_file_does_not_hinder_a_repeat_or_a_delete(node):
    assert put(node, "cam/last.jpg", "offline", dayfly_id="cam/1").status == 201
    assert node.ask("PUT", "/v1/files/cam/last.jpg?version=1", "picture").status == 201
    assert outcome(put(node, "cam/last.jpg", "offline", dayfly_id="cam/1")) == (200, "cam/1")
    assert put(node, "cam/last.jpg", "gone", dayfly_ends="delete").status == 201


def test_a_value_replaces_a_notification_with_an_attachment(node):
    assert node.ask("PUT", "/door/bell", b"\xff\xd8", filename="a.jpg").status == 200
    assert outcome(put(node, "door/bell?version=1", "quiet")) == (409, "id-conflict")
    assert put(node, "door/bell", "quiet").status == 201


def test_with_version_only_an_unused_name_becomes_the_id(node):
    assert outcome(put(node, "v/a?version=1", "1")) == (201, "v/a")
    assert outcome(put(node, "v/a?version=1", "1")) == (200, "v/a")
    assert node.get("/v1/records/v/a").get("attributes", {}) == {}
    node.post("gone", "v/retracted")
    node.ask("DELETE", "/v1/records/v/retracted")
    put(node, "v/set", "1")
    node.ask("PUT", "/v1/checks/v/check?in=1h&values=1", "")
    for name, raw in (("a", "2"), ("a", "1"), ("retracted", "gone"), ("set", "2"), ("check", "1")):
        assert put(node, f"v/{name}?version=1", raw).status == 201
        current = node.get(f"/v1/series/v/{name}")
        assert (current["raw"], current["attributes"]) == (raw, {"series": name})


def test_keep_plan_spares_a_scheduled_message_and_lets_a_value_report(node):
    def entry(name):
        return node.get(f"/v1/series?prefix={name}")["series"][0]

    put(node, "pump/state?in=2h", "off")
    assert outcome(put(node, "pump/state?keep_plan=1", "half")) == (409, "is-waiting")
    assert outcome(put(node, "pump/state?keep_plan=1&in=3h", "half")) == (400, "bad-request")
    assert (entry("pump/state")["plan"]["raw"], entry("pump/state")["count"]) == ("off", 0)
    assert put(node, "pump/state", "half").status == 201
    assert entry("pump/state")["plan"] is None
    node.ask("PUT", "/v1/checks/pump/flow?in=1h&values=1", "")
    assert put(node, "pump/flow?keep_plan=1", "3").status == 201


def test_a_record_whose_id_is_the_name_is_a_report_like_any_value(node):
    for name, query, is_report in (("lab/air", "&values=1", True), ("lab/job", "", False)):
        node.ask("PUT", f"/v1/checks/{name}?in=1h{query}", "")
        stamp = node.post("410", name)["time_stamp"]
        (entry,) = node.get(f"/v1/series?prefix={name}")["series"]
        assert (entry["check"]["last_report"] > stamp, entry["newest"]["id"]) == (is_report, name)
