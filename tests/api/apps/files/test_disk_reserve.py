"""Tiny files leave the disk's reserve of blocks and inodes to the journal and to other programs."""

import json
import os
from contextlib import suppress
from hashlib import sha256

import pytest

from tests.api.nodes import lone_node
from tests.dayfly.commands import dayfly
from tests.mounts import mounted
from tests.processes import cluster, wait_until

pytestmark = pytest.mark.heavy


def post_tiny_files(node, count):
    contents = [b"%d" % number for number in range(count)]
    body = b""
    for data in contents:
        line = {"id": f"a/{data.decode()}", "size": len(data), "sha256": sha256(data).hexdigest()}
        body += json.dumps(line).encode() + b"\n" + data
    return node.ask("POST", "/v1/file-batches", body).json()["files"]


@pytest.mark.parametrize(("options", "lacking"), [("size=64m,nr_inodes=400", "inodes"), ("size=3m", "bytes")])
def test_tiny_files_leave_the_reserve_and_doctor_names_a_short_disk(tmp_path, options, lacking):
    with mounted(tmp_path, options), lone_node("--data-dir", str(tmp_path), "--files-max", "14MB") as node:
        rows = post_tiny_files(node.wait_ready(), 900)
        assert rows[0]["status"] == 201
        assert rows[-1]["code"] == "no-room"
        assert f"{lacking} must stay free" in rows[-1]["detail"]
        assert node.get("/v1/node")["files"]["bytes"] < 3_000
        disk = os.statvfs(tmp_path)
        assert disk.f_favail >= disk.f_files // 20
        assert disk.f_bavail >= disk.f_blocks // 20

        with suppress(OSError):  # Another program takes the rest.
            for number in range(10_000):
                (tmp_path / f"other{number}").write_bytes(b"x")
        assert node.ask("PUT", "/v1/files/empty", b"").status == 507
        assert f"the disk is short of {lacking}" in dayfly("doctor", "--node", node.url).out


def test_a_node_that_fetches_tiny_files_leaves_the_reserve(tmp_path):
    with mounted(tmp_path, "size=64m,nr_inodes=400"), cluster() as nodes:
        amber, birch = nodes.add(), nodes.add("--data-dir", str(tmp_path))
        nodes.wait_linked()
        post_tiny_files(amber, 300)

        def is_settled():
            states = birch.get("/v1/node")["files"]["states"]
            return states.get("complete", 0) + states.get("no-room", 0) == 300

        wait_until(is_settled, "birch has fetched what fits")
        assert birch.get("/v1/node")["files"]["states"].get("complete", 0) >= 50
        assert os.statvfs(tmp_path).f_favail >= 20
