"""A cluster with `ed25519` beside a node of the last release."""

import pytest

from dayfly import Client, NodeRefused
from node.settings.signing_keys import new_keys
from storage.data_dir import replace_file
from tests.processes import ROOT, cluster
from tests.releases.wheels import unpack

pytestmark = pytest.mark.heavy


def test_only_a_node_without_unsigned_prefixes_links_with_the_last_release(tmp_path):
    for name, key in zip(("news.key", "publishers"), new_keys("news"), strict=True):
        replace_file(tmp_path / name, key.line.encode())
    with cluster("--validator", "ed25519", "--validator-key-file", str(tmp_path / "publishers")) as made:
        new = made.add()
        made.code = unpack(tmp_path / "old")
        old = made.add()
        made.wait_linked()
        for node in (new, old):
            Client(node.url, signing_key_file=tmp_path / "news.key").post("true")
            for id in ("ops/1", "nodes/1"):
                with pytest.raises(NodeRefused, match="unsigned"):
                    Client(node.url).post("hello", id=id)
        made.wait_equal(2)

        made.code = ROOT
        made.add("--unsigned", "ops/").wait_logged("the rules for records differ: the prefixes in unsigned")
