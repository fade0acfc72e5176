"""The manual's ways to change a rule and to rotate signing keys, node by node, lose no record."""

import time
from contextlib import ExitStack

import pytest

import dayfly
from dayfly import Client, NodeRefused, run_node
from node.settings.signing_keys import new_keys
from tests.docs.pages import examples
from tests.processes import ROOT, free_port, wait_until

pytestmark = pytest.mark.heavy


class ThreeNodes:
    """Three nodes with fixed peer ports, and the ids of all records that they have accepted."""

    def __init__(self):
        self.peers = [f"127.0.0.1:{free_port()}" for _ in range(3)]
        self.stacks = [ExitStack() for _ in range(3)]
        self.urls = [""] * 3
        self.ids = set()

    def restart(self, number, join, **settings):
        self.stacks[number].close()
        node = run_node(
            peer=self.peers[number],
            join=None if join is None else self.peers[join],
            sync_interval=2,
            **settings,
        )
        self.urls[number] = self.stacks[number].enter_context(node).url

    def post(self, number, text, count=1, key=None):
        with Client(self.urls[number], signing_key_file=key) as client:
            self.ids |= {receipt.id for receipt in client.post_many([text] * count)}

    def wait_complete(self):
        for url in self.urls:
            wait_until(lambda url=url: {each.id for each in Client(url).list()} == self.ids, f"{url} has all")


@pytest.fixture
def nodes():
    made = ThreeNodes()
    yield made
    for stack in made.stacks:
        stack.close()


@pytest.fixture
def page():
    """The names that the manual's examples of validators define."""
    names = {"dayfly": dayfly}
    for example in examples((ROOT / "docs/embedding.md").read_text()):
        if "def check(" in example.code:
            exec(example.code, names)  # noqa: S102 - our own page
    return names


def test_a_rule_is_tightened_without_disks(nodes, page):
    for number in range(3):
        nodes.restart(number, 0 if number else None, validators=[page["Digits"]()])
    nodes.post(0, "1234567", 300)
    for number in range(3):
        nodes.restart(number, (number + 1) % 3, validators=[page["ShortDigits"]()])
        for each in range(3):
            nodes.post(each, "1234567")
    nodes.wait_complete()

    page["STRICT_FROM_MS"] = time.time() * 1000 + 1000  # A burst is stamped up to a second ahead.
    wait_until(lambda: time.time() * 1000 > page["STRICT_FROM_MS"], "the rule begins")
    with pytest.raises(NodeRefused, match="at most six digits"):
        nodes.post(0, "1234567")
    nodes.restart(0, 1, validators=[page["ShortDigits"]()])
    nodes.wait_complete()


def test_a_rule_is_loosened_without_disks(nodes, page, caplog):
    page["STRICT_FROM_MS"] = 0
    for number in range(3):
        nodes.restart(number, 0 if number else None, validators=[page["ShortDigits"]()])
    nodes.post(0, "1", 300)
    for number in range(3):
        nodes.restart(number, (number + 1) % 3, validators=[page["Digits"]()])
        nodes.post(number, "1234567")
        nodes.post(2, "1")
        wait_until(lambda: "a validator drops records" in caplog.text, "an old node says so")
    nodes.wait_complete()


def test_signing_keys_are_rotated_with_disks(nodes, tmp_path):
    def write(name, *keys):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_text("\n".join(key.line for key in keys))
        return tmp_path / name

    def restart(number, join):
        folder = tmp_path / str(number)
        nodes.restart(number, join, validator="ed25519", validator_key_file=accepted, data_dir=folder)

    old, new = new_keys("alerts"), new_keys("alerts")
    old_key, new_key, accepted = write("old", old[0]), write("new", new[0]), write("accepted", old[-1])
    for number in range(3):
        restart(number, 0 if number else None)
    nodes.post(0, "before", 100, old_key)

    write("accepted", new[-1], old[-1])
    for number in range(3):
        restart(number, 0 if number else None)
        nodes.post(number, "on the new side", key=new_key)
        nodes.post(2, "on the old side", key=old_key)
    nodes.wait_complete()
