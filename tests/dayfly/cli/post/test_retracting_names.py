"""The floors that `dayfly retract` and `retract_series` store, and what they say about names."""

import time
from contextlib import suppress
from io import BytesIO

import pytest

from dayfly import Client, NodeRefused, run_node
from dayfly.cli.folders.newest import newest_files
from dayfly.cli.lookup import current
from node.settings.signing_keys import new_keys
from tests.dayfly.commands import dayfly, on_terminal
from tests.partitions import cuttable_cluster
from tests.processes import cluster, wait_until
from tests.releases.wheels import unpack
from validator.floors import NAME, floor_id, floor_in

ED25519 = ("--validator", "ed25519", "--validator-key-file")
signed_or_not = pytest.mark.parametrize("is_signed", [False, True], ids=["md5", "ed25519"])


@pytest.fixture
def keys(tmp_path):
    for name, key in zip(("secret", "public"), new_keys("w"), strict=True):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_text(key.line)
    return str(tmp_path / "secret"), str(tmp_path / "public")


def send(client, name, data):
    client.send(BytesIO(data), id=name, version=True)


def texts(client):
    return sorted(record.id if "type" in record.attributes else record.raw for record in client.list())


@pytest.mark.heavy
@signed_or_not
def test_across_a_cut_held_names_stay_retracted_and_a_prefix_erases_nothing_else(keys, is_signed):
    key, sign = (keys[0], ("--sign", keys[0])) if is_signed else (None, ())
    with cuttable_cluster(2, *((*ED25519, keys[1]) if is_signed else ())) as c:
        here, there = (Client(node.url, signing_key_file=key) for node in c.nodes)
        for name in ("w/p/value", "w/p/deep/value", "w/name", "w/python"):
            here.set(name, "first", wait=2, wait_s=20)
        for name in ("w/p/file", "w/file"):
            send(here, name, b"first")
        here.post("first", id="w/p/plain")
        wait_until(lambda: texts(there) == texts(here), "both hold the same")
        c.cut(c.nodes[1])
        for name in ("w/p/value", "w/p/deep/value", "w/name", "w/python", "w/unknown"):
            there.set(name, "second")
        for name in ("w/p/file", "w/file", "w/p/unseen-file"):
            send(there, name, b"second")
        there.post("unseen text", id="w/p/unseen")
        for name in ("w/p/unseen-value", "w/p/plain", "w/p/value2", "w/p/"):
            there.set(name, f"unseen {name}")
        spared = ["unseen text", "w/p/unseen-file"]
        spared += [f"unseen w/p/{name}" for name in ("unseen-value", "plain", "value2", "")]

        for argument in ("w/p/", "w/name", "w/file", "w/unknown"):
            assert dayfly("retract", argument, *sign, DAYFLY_NODE=c.nodes[0].url).code == 0
        receipt = here.retract_series("w/python", wait=2, wait_s=0.1)
        assert (receipt.retracted, receipt.reach.ok, receipt.warning) == (1, 1, "")
        assert dayfly("retract", "w/p/", *sign, DAYFLY_NODE=c.nodes[0].url).code == 0  # Nothing is below it.
        there.set("w/name", "later")

        c.heal()
        wait_until(lambda: texts(here) == texts(there) == sorted([*spared, "later"]), "only the unseen stay")
        assert here.retract_series("w/name", wait="all", wait_s=20).reach.ok == 2


@pytest.mark.heavy
def test_wait_covers_the_floor(keys):
    """The name has no value, so the floor is all that is sent."""
    with run_node(validator="ed25519", validator_key_file=keys[1]) as node:
        receipt = Client(node.url, signing_key_file=keys[0]).retract_series("w/none", wait=2, wait_s=0.1)
    assert (receipt.retracted, receipt.reach.ok) == (0, 1)


def test_a_signed_floor_takes_the_time_of_the_node_if_the_client_is_slow(keys, monkeypatch):
    with run_node(validator="ed25519", validator_key_file=keys[1]) as node:
        client = Client(node.url, signing_key_file=keys[0])
        stamp = client.set("w/k", "text").time_stamp
        cursor = client.show("/v1/records")["next"]
        monkeypatch.setattr("dayfly.client.client._now_ms", lambda: int(time.time() * 1000) - 3_600_000)
        client.retract_series("w/k")
        floors = [floor_in(id, stamp) for id in client.show(f"/v1/records?since={cursor}")["retracted"]]
    assert max(floor.time_ms for floor in floors if floor) == stamp


@pytest.mark.heavy
def test_an_undo_names_the_current_value(node, client):
    first, second, third = (client.set("undo/k", text).id for text in "abc")
    with pytest.raises(NodeRefused, match="is-a-name"):
        client.retract("undo/k")
    assert dayfly("retract", "--exact", "undo/k", DAYFLY_NODE=node.url).code == 1
    assert client.retract(third).current.id == second
    done = dayfly("retract", second, DAYFLY_NODE=node.url)
    assert done.lines[0]["current"] == {"name": "undo/k", "id": first}
    assert f"is now {first}; to retract all its values, run: dayfly retract undo/k" in done.err
    assert "undo/k has no value now" in on_terminal("retract", first, "--node", node.url)


@pytest.mark.heavy
def test_a_limited_token_stores_floors_only_under_its_prefixes(tmp_path):
    key = tmp_path / "key"
    dayfly("keygen", "-o", str(key))
    with cluster("--key-file", str(key), "--private") as nodes:
        node = nodes.add().wait_ready()
        add = ("token", "add", "--node", str(node.port), "--read", "*")
        client = Client(node.url, token=dayfly(*add, "poster", "--post", "*").out.strip())
        for name in ("mine/a", "mine/b", "other/a"):
            client.set(name, name)
        made = dayfly(*add, "desk", "--retract", "mine/")
        desk = {"DAYFLY_NODE": node.url, "DAYFLY_TOKEN": made.out.strip()}
        cursor = client.show("/v1/records")["next"]
        codes = [dayfly("retract", each, **desk).code for each in ("mine/", "other/", "other/a", "other/b")]
        assert (codes, texts(client)) == ([0, 1, 1, 1], ["other/a"])
        floors = [floor_in(id, 0) for id in client.show(f"/v1/records?since={cursor}")["retracted"]]
        assert sorted(floor.subject for floor in floors if floor) == ["mine/a", "mine/b"]


@pytest.mark.heavy
@signed_or_not
def test_a_node_without_room_for_a_floor_erases_what_it_holds_and_fails(keys, is_signed):
    key, sign = (keys[0], ("--sign", keys[0])) if is_signed else (None, ())
    with cluster("--records-max", "100", *((*ED25519, keys[1]) if is_signed else ())) as nodes:
        node = nodes.add().wait_ready()
        client = Client(node.url, signing_key_file=key)
        for name in ("w/p/a", "w/name", "w/python") if is_signed else ("w/p/a",):
            client.set(name, "text")
        client.post("text", id="w/plain")
        with suppress(NodeRefused):
            for number in range(200):
                client.retract(f"w/unused/{number}")
        # Where the nodes can sign, a name also needs room to cancel its plan, and is refused without.
        for argument in ("w/p/", "w/plain", "w/name") if is_signed else ("w/p/", "w/plain"):
            done = dayfly("retract", argument, *sign, DAYFLY_NODE=node.url)
            assert (done.code, "may return" in done.err) == (1, True), done.err
            # A repeat for the prefix cannot find the names, because their values are gone.
            assert ("by its name" in done.err) == (argument == "w/p/")
        if is_signed:
            with pytest.raises(NodeRefused, match=r"store-full.*may return"):
                client.retract_series("w/python")
        assert texts(client) == []


@pytest.mark.heavy
@signed_or_not
def test_a_node_of_the_last_release_loses_all_that_it_holds(keys, is_signed, tmp_path):
    key, sign = (keys[0], ("--sign", keys[0])) if is_signed else (None, ())
    with cluster(*((*ED25519, keys[1]) if is_signed else ())) as nodes:
        (tmp_path / "code").mkdir()
        nodes.code = unpack(tmp_path / "code")
        node = nodes.add(multicast=False).wait_ready()
        client = Client(node.url, signing_key_file=key)
        for text in ("first", "second"):
            for name in ("w/p/a", "w/name", "w/python"):
                last = client.set(name, text)
            send(client, "w/file", text.encode())
        assert "no value" not in on_terminal("retract", last.id, *sign, "--node", node.url)
        for argument in ("w/p/", "w/name", "w/file"):
            assert dayfly("retract", argument, *sign, "--wait", "all", DAYFLY_NODE=node.url).code == 0
        assert client.retract_series("w/python", wait="all").retracted == 1
        assert texts(client) == []


def test_a_signed_retraction_tells_a_prefix_from_a_name_that_was_retracted(keys):
    with run_node(validator="ed25519", validator_key_file=keys[1]) as node:
        client = Client(node.url, signing_key_file=keys[0])
        for name in ("w/k", "w/k/below", "w/slash/"):
            client.set(name, name)
        for _ in range(2):
            with pytest.raises(NodeRefused, match="is-a-prefix"):
                client.retract_series("w/k/")
            client.retract_series("w/slash/")
            assert dayfly("retract", "w/k", "--sign", keys[0], DAYFLY_NODE=node.url).code == 0
        assert texts(client) == ["w/k/below"]


def test_an_unsigned_retraction_is_told_how_to_sign(keys):
    with run_node(validator="ed25519", validator_key_file=keys[1]) as node:
        value = Client(node.url, signing_key_file=keys[0]).set("w/k", "text")
        for call, argument in ((Client.retract_series, "w/k"), (Client.retract, value.id)):
            with pytest.raises(NodeRefused, match="dayfly retract --sign KEYFILE"):
                call(Client(node.url), argument)
        assert Client(node.url).newest("w/k").id == value.id


def test_a_file_that_a_floor_only_hides_counts_as_retracted_and_can_be_sent_again(keys):
    with run_node(validator="ed25519", validator_key_file=keys[1]) as node:
        client = Client(node.url, signing_key_file=keys[0])
        send(client, "w/file", b"same")
        client.retract(floor_id(NAME, "w/file"))
        with pytest.raises(NodeRefused, match="retracted"):  # Bridges ask this before they send late.
            client.show("/v1/records/w/file")
        send(client, "w/file", b"same")
        assert client.newest("w/file") is not None


def test_a_first_value_whose_id_is_the_name_does_not_return_when_its_successor_has_expired(monkeypatch):
    with run_node() as node:
        client = Client(node.url)
        client.post("first", id="w/text")
        client.set("w/text", "second", ttl=10)
        send(client, "w/file", b"first")
        client.send(BytesIO(b"second"), id="w/file", version=True, ttl=10)
        time_ns = time.time_ns
        monkeypatch.setattr(time, "time_ns", lambda: time_ns() + 11 * 10**9)
        wait_until(lambda: client.show("/v1/node")["records"] == 2, "the successors are swept")
        assert client.show("/v1/records?newest=1")["records"] == client.show("/v1/topics")["topics"] == []
        assert [(row.name, row.newest) for row in client.series()] == [("w/file", None), ("w/text", None)]
        with pytest.raises(NodeRefused, match="not-found"):
            client.show("/v1/files/w/file")
        assert (current(client, "w/text"), newest_files(client, "w/")) == (None, {})
        send(client, "w/file", b"first")
        assert client.newest("w/file") is not None
