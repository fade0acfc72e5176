"""A node starts after a publisher's key has left its list."""

import io
import re

import pytest

from cluster.keys.cluster_key import ClusterKey
from dayfly import Client
from node.settings.signing_keys import new_keys, read_signer
from storage.data_dir import replace_file
from tests.dayfly.commands import dayfly
from tests.processes import cluster
from validator.floors import NAME, floor_id

PHOTO = b"a photo that the thief has signed"


class Office:
    """One node's data directory. `news` has the keys `desk` and `leaked`, and `sport` has one."""

    def __init__(self, folder):
        self.folder, self.public = folder, {}
        for name, publisher in (("desk", "news"), ("leaked", "news"), ("sport", "sport")):
            private, self.public[name] = new_keys(publisher)
            replace_file(folder / name, private.line.encode())
        replace_file(folder / "key", ClusterKey(b"k" * 32).line.encode())

    def flags(self, *listed):
        replace_file(self.folder / "list", "\n".join(self.public[name].line for name in listed).encode())
        signed = ["--validator", "ed25519", "--validator-key-file", str(self.folder / "list")]
        return [*signed, "--data-dir", str(self.folder / "data"), "--key-file", str(self.folder / "key")]

    def client(self, node, key):
        return Client(node.url, signing_key_file=self.folder / key)

    def holds(self, text):
        return any(text in path.read_bytes() for path in (self.folder / "data").rglob("*") if path.is_file())


def refusal(*flags):
    """Return what a node says that does not start, and the step that it names."""
    with cluster(*flags) as made:
        node = made.add()
        assert node.process.wait(60) != 0
        said = node.log.read_text()
    return said, re.findall(r"--drop-publisher|\S+@[0-9a-f]{8}", said)


def test_one_step_drops_what_a_removed_key_has_signed_or_hidden(tmp_path):
    office = Office(tmp_path)
    ops = ("--unsigned", "ops/")
    with cluster(*office.flags("desk", "leaked", "sport"), *ops) as made:
        node = made.add().wait_ready()
        desk, thief = office.client(node, "desk"), office.client(node, "leaked")
        desk.set("news/road", "closed")
        thief.set("news/road", "forged")
        thief.send(io.BytesIO(PHOTO), name="photo")
        withdrawn = desk.set("news/story", "withdrawn")
        floor = floor_id(NAME, "news/story", withdrawn.time_stamp)
        signature = read_signer(tmp_path / "leaked").sign(floor, "", "")
        assert node.ask("DELETE", f"/v1/records/{floor}", dayfly_signature=signature).status == 200
        desk.set("news/story", "later")
        office.client(node, "sport").set("sport/score", "2:1")
        Client(node.url).expect("ops/backup", "1h")
        assert dayfly("token", "add", "screen", "--read", "news/", "--node", node.url).code == 0
    assert office.holds(PHOTO)

    shorter = [*office.flags("desk", "sport"), *ops]
    said, step = refusal(*shorter)
    assert "no listed key has signed: 3 of news." in said
    assert (
        "Older values may then become current, and a node that was away may bring withdrawn texts back"
        in said
    )
    assert refusal(*shorter, "--drop-publisher", "news")[1] == step

    # With a wrong list, the step drops nothing.
    said, _ = refusal(*office.flags("sport"), *ops, *step)
    assert "no listed key has signed: 6 of news." in said

    with cluster(*office.flags("desk", "sport"), *ops, *step) as made:
        node = made.add().wait_ready()
        client = Client(node.url)
        assert sorted(record["raw"] for record in node.listing()) == ["2:1", "closed", "later"]
        assert client.newest("news/road").raw == "closed"
        assert [check.name for check in client.status().checks] == ["ops/backup"]
        assert "screen" in dayfly("token", "list", "--node", node.url).out
        assert not any(map(office.holds, (b"forged", b"withdrawn", PHOTO)))
    with cluster(*office.flags("desk", "sport"), *ops) as made:
        assert len(made.add().wait_ready().listing()) == 3


@pytest.mark.heavy
def test_the_records_of_a_removed_prefix_are_dropped_in_the_same_way(tmp_path):
    office = Office(tmp_path)
    with cluster(*office.flags("desk"), "--unsigned", "ops/") as made:
        node = made.add().wait_ready()
        office.client(node, "desk").post("true")
        Client(node.url).set("ops/level", "1")
        assert node.ask("PUT", "/v1/series/ops/later?in=1h", "later").status < 300
    said, step = refusal(*office.flags("desk"))
    assert "1 of .later, 1 of ops." in said
    with cluster(*office.flags("desk"), *step) as made:
        assert [record["raw"] for record in made.add().wait_ready().listing()] == ["true"]


def test_the_status_names_the_checks_and_messages_of_a_removed_prefix(tmp_path):
    flags = [*Office(tmp_path).flags("desk"), "--unsigned", "jobs/"]
    with cluster(*flags, "--unsigned", "ops/") as made:
        node = made.add().wait_ready()
        for name in ("ops/backup", "jobs/backup"):
            Client(node.url).expect(name, "1h")
        assert node.ask("PUT", "/v1/series/ops/later?in=1h", "later").status == 201
    with cluster(*flags) as made:
        node = made.add().wait_ready()
        status = node.get("/v1/status")
        assert (status["ok"], status["summary"]) == (False, "1 check cannot ring")
        assert "nothing is sent for ops/backup and ops/later," in status["warnings"][0]["found"]
        assert status["warnings"][0] in node.get("/v1/warnings")["notify"]
        for name in ("ops/backup", "ops/later"):
            assert dayfly("retract", name, "--node", node.url).code == 0
        status = node.get("/v1/status")
        assert (status["ok"], "ops/" in str(status)) == (True, False)
