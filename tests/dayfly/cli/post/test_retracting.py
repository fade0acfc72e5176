"""`dayfly retract` for a folder, for what only looks like one, and with `--exact`."""

from contextlib import closing
from io import BytesIO

import pytest

from dayfly import Client, NodeRefused
from tests.api.nodes import lone_node
from tests.dayfly.commands import dayfly
from tests.processes import cluster, wait_until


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


def test_a_folder_goes_with_a_value_whose_id_lies_outside_it():
    with lone_node() as node:  # The node erases the value later, which would disturb the next test.
        client = Client(node.url)
        client.post("21", id="stray", attributes={"series": "home/temp"})
        done = dayfly("retract", "home/", DAYFLY_NODE=node.url)
        assert (done.code, done.err, ids(client, "")) == (0, "", [])
    assert [line["result"] for line in done.lines] == ["retracted"]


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
@pytest.mark.parametrize(
    ("typed", "fix"),
    [
        ("news", "write news/"),
        ("news/*", "write news/"),
        ("news/#", "write news/"),
        ("news/a*", "retract each name"),
        ("*", "retract each name"),
        ("nothing/*", "write nothing/"),
        ("later", "write later/"),
    ],
)
def test_what_plainly_means_more_than_one_id_fails_and_changes_nothing(client, retract, typed, fix):
    client.set("news/a7", "closed")
    client.schedule("soon", delay="1h", name="later/tea")
    withdrawals = client.show("/v1/node")["withdrawals"]
    for _ in range(2):
        done = retract(typed)
        assert (done.code, done.out, fix in done.err) == (1, "", True), done.err
    assert client.newest("news/a7").raw == "closed"
    assert client.show("/v1/node")["withdrawals"] == withdrawals


@pytest.mark.heavy
@pytest.mark.parametrize("kind", ["post", "set", "expect"])
@pytest.mark.parametrize("end", ["", "/*"])
def test_an_id_or_name_that_looks_like_more_goes_alone_and_again(client, retract, kind, end):
    folder = f"alone-{kind}{len(end)}"
    send(client, file := f"{folder}/a")
    name = folder + end
    {
        "post": lambda: client.post("x", id=name),
        "set": lambda: client.set(name, "x"),
        "expect": lambda: client.expect(name, "1h"),
    }[kind]()
    assert [retract(name).code for _ in range(3)] == [0, 0, 0]
    assert (ids(client, folder), [*client.series(prefix=folder, waiting=True)]) == ([file], [])


@pytest.mark.heavy
def test_a_final_slash_means_the_prefix_even_if_it_is_an_id_or_a_name(client, retract):
    for id in ("project/", "project/plan", "only/", "only/plan"):
        client.post("x", id=id)
    client.set("named/", "x")
    client.schedule("soon", delay="1h", name="named/")
    client.post("x", id="named/plan")
    for _ in range(2):
        assert [retract(each).code for each in ("project/", "named/")] == [0, 0]
        assert retract("--exact", "only/").code == 0
        assert [ids(client, each) for each in ("project/", "named/", "only/")] == [[], [], ["only/plan"]]
        assert [*client.series(prefix="named/", waiting=True)] == []


@pytest.mark.heavy
def test_the_wait_for_an_emptied_prefix_still_counts_nodes(client, retract):
    client.post("x", id="waited/a")
    assert [retract("waited/", "--wait", "2", "--timeout", "0.1s").code for _ in range(2)] == [4, 4]


@pytest.mark.heavy
@pytest.mark.parametrize("prefix", ["empty/", "e" * 253 + "/"], ids=["short", "long"])
def test_the_wait_for_an_empty_prefix_shows_readers_nothing(client, retract, prefix):
    cursor = client.show("/v1/records?last=1")["next"]
    assert retract(prefix, "--wait", "1").code == 0
    assert "is-a-prefix" in retract("--exact", prefix).err
    client.post("x", id=f"{prefix}a")
    with closing(client.watch(prefix=prefix, since=cursor, retractions=True)) as events:
        assert next(events).id == f"{prefix}a"


def test_python_and_exact_cannot_retract_a_prefix(client, retract):
    client.set("py/a7", "closed")
    for call in (client.retract, client.retract_series) * 2:
        with pytest.raises(NodeRefused, match=r"is-a-prefix.*dayfly retract PREFIX/"):
            call("py/")
    assert retract("--exact", "py/").code == 1
    assert retract("--exact", "py").code == 0


@pytest.mark.heavy
def test_a_pattern_fails_a_list_unless_an_id_has_it(client, run):
    client.post("x", id="keys/a")
    for more in ((), ("--files",), ("--waiting",), ("--prefix", "keys/")):
        done = run("list", "--prefix", "keys/*", *more)
        assert (done.code, done.out, "--prefix keys/\n" in done.err) == (1, "", True)
    client.post("x", id="keys/*b")
    done = run("list", "--prefix", "keys/*")
    assert (done.code, [line["id"] for line in done.lines]) == (0, ["keys/*b"])


@pytest.mark.heavy
def test_the_end_of_a_check_needs_each_watched_machine_to_confirm(tmp_path):
    dayfly("keygen", "-o", key := str(tmp_path / "key"))
    with cluster("--key-file", key) as nodes:
        nodes.constants["cluster.tables.service.CONFIRM_S"] = 20.0
        home, nas, laptop = (
            nodes.add("--name", name, "--data-dir", str(tmp_path / name), "--down-after", down_after)
            for name, down_after in (("home", "5m"), ("nas", "5m"), ("laptop", "off"))
        )
        nodes.wait_linked()
        wait_until(lambda: sum(bool(peer["member"]) for peer in home.peers) == 2, "all are members")
        token = dayfly(
            "token", "add", "all", "--node", home.url, "--read", "*", "--post", "*", "--retract", "*"
        )
        client = Client(home.url, token=token.out.strip())
        for gone, code in ((laptop, 0), (nas, 4)):
            for name in ("backups/db", "old/a", "python/a"):
                client.expect(name, "1h")
            client.post("x", id=f"old/{code}")
            gone.kill()
            given = {"DAYFLY_NODE": home.url, "DAYFLY_TOKEN": token.out.strip()}
            for arguments in (("backups/db",), ("old/", "--checks")):
                done = dayfly("retract", *arguments, **given)
                assert (done.code, "not confirmed by laptop" in done.err) == (code, True), done.err
            assert (ids(client, "old/"), client.retract_series("python/a").away) == ([], ["laptop"])
            # A repeat knows no more than the first attempt.
            assert dayfly("retract", "backups/db", **given).code == code
            assert dayfly("retract", "old/", "--checks", **given).code == 0  # The prefix is empty now.
            assert ("nas" in client.retract_series("python/a").unconfirmed) == (gone is nas)
        id = client.post("x").id
        assert [dayfly("retract", each, **given).code for each in (id, id, "old/")] == [0, 0, 0]
        nas.start().wait_ready()
        wait_until(lambda: dayfly("retract", "backups/db", **given).code == 0, "the nas has confirmed")

        # What all have confirmed stays confirmed, but a new check of that name needs its own confirmation.
        laptop.start().wait_ready()
        wait_until(lambda: not client.retract_series("backups/db").unconfirmed, "all have confirmed")
        nas.kill()
        assert dayfly("retract", "backups/db", **given).code == 0
        client.set("backups/db", "a value")
        assert dayfly("retract", "backups/db", **given).code == 0
        client.expect("backups/db", "1h")
        assert dayfly("retract", "backups/db", **given).code == 4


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
