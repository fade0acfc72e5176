"""`dayfly retract` for a folder, and with `--exact`."""

from io import BytesIO

import pytest

from tests.dayfly.commands import dayfly
from tests.processes import cluster


@pytest.fixture
def retract(node):
    return lambda *arguments: dayfly("retract", *arguments, DAYFLY_NODE=node.url)


def send(client, name, data=b"1"):
    client.send(BytesIO(data), id=name, version=True)


def ids(client, prefix):
    return [record.id for record in client.list(prefix=prefix)]


@pytest.mark.heavy
def test_a_folder_goes_with_all_versions_and_needs_its_slash(client, retract):
    for name, data in (("p/a", b"1"), ("p/a", b"2"), ("p/sub/b", b"1"), ("p2/c", b"1")):
        send(client, name, data)
    client.post("a text", id="p/text")
    below = ids(client, "p/")
    bare = retract("p")
    assert (bare.code, "p/" in bare.err, ids(client, "p/")) == (1, True, below)
    done = retract("p/", "--wait", "all")
    assert (done.code, [line["id"] for line in done.lines], ids(client, "p")) == (0, below, ["p2/c"])
    assert retract("p/").code == 0


@pytest.mark.heavy
def test_an_alarm_below_a_folder_stays_and_is_named(client, retract):
    send(client, "backups/a")
    client.expect("backups/nightly", "1h")
    done = retract("backups/")
    assert (done.code, "backups/nightly" in done.err, ids(client, "backups/")) == (1, True, [])
    assert [row.name for row in client.series(prefix="backups/", waiting=True)] == ["backups/nightly"]


@pytest.mark.heavy
def test_the_checks_below_a_prefix_end_on_request_and_a_message_for_later_stays(client, retract):
    for name in ("old/a", "old/sub/b", "older/c"):
        client.expect(name, "1h")
    client.post("a text", id="old/text")
    assert retract("old", "--checks").code == 2
    done = retract("old/", "--checks")
    assert done.code == 0
    assert [line["name"] for line in done.lines if line.get("check_ended")] == ["old/a", "old/sub/b"]
    assert ids(client, "old/") == []
    assert [row.name for row in client.series(prefix="old", waiting=True)] == ["older/c"]
    client.schedule("soon", delay="1h", name="old/later")
    assert retract("old/", "--checks").code == 1
    assert [row.name for row in client.series(prefix="old/", waiting=True)] == ["old/later"]


@pytest.mark.heavy_after_first
@pytest.mark.parametrize("id", ["bare", "slash/"])
def test_a_record_with_the_id_of_a_folder_goes_alone(client, retract, id):
    send(client, file := id.rstrip("/") + "/a")
    client.post("x", id=id)
    done = retract(id)
    assert (done.code, ids(client, id), "remains" in done.err) == (0, [file], id == "slash/")
    if id == "bare":
        assert retract(id).code == 0  # a script may repeat it


@pytest.mark.heavy
def test_exact_takes_one_record_of_a_name(client, retract):
    client.post("a", id="al/disk")
    client.set("al/disk", "b")
    (line,) = retract("--exact", "al/disk").lines
    assert (line["id"], line["result"], line["held"]) == ("al/disk", "retracted", True)
    assert [value.raw for value in client.history("al/disk")] == ["b"]


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("limit", "rights", "warns"),
    [
        (("--records-max", "100"), ("--read", "*"), True),
        (("--records-max", "100"), ("--read", "junk/"), True),
        (("--records-max", "101"), ("--read", "junk/"), False),
        (("--bytes-max", "1MiB"), ("--read", "*"), False),
    ],
    ids=["full", "full, limited token", "not full", "retracting makes room"],
)
def test_a_full_node_warns_that_retracting_makes_no_room(limit, rights, warns, tmp_path):
    key = tmp_path / "key"
    dayfly("keygen", "-o", str(key))
    with cluster("--key-file", str(key), *limit) as nodes:
        node = nodes.add().wait_ready()
        node.post_batch(["x"] * 99, "logs/")
        node.post("x" * 1_040_000, "junk/1")  # This fills a store of 1 MiB.
        made = dayfly("token", "add", "janitor", *rights, "--retract", "junk/", "--node", str(node.port))
        done = dayfly("retract", "junk/", DAYFLY_NODE=node.url, DAYFLY_TOKEN=made.out.strip())
    assert (done.code, [line["id"] for line in done.lines]) == (0, ["junk/1"])
    assert ("retracting makes no room" in done.err) == warns
