"""The token table across processes: a real full disk, and kill -9."""

import json

import pytest

from cluster.keys.cluster_key import ClusterKey
from dayfly.running.local import running_nodes
from tests.mounts import mounted
from tests.processes import cluster, wait_until


def admin_header(node):
    (local,) = (each for each in running_nodes() if each.pid == node.pid)
    return {"authorization": f"Bearer {local.token}"}


def is_linked(node):
    return node.ask("GET", "/v1/node", **admin_header(node)).json()["peers_up"] == 1


def as_admin(node, method, path, body=None):
    headers = admin_header(node) | {"content_type": "application/json"}
    answer = node.ask(method, f"/v1/admin/tokens{path}", body and json.dumps(body), **headers)
    assert answer.status == 200, answer
    return answer.json()


def status(node, token):
    return node.ask("GET", "/v1/records?prefix=alerts/", authorization=f"Bearer {token}").status


@pytest.mark.heavy
def test_what_was_confirmed_survives_a_kill_and_a_full_disk_confirms_nothing(tmp_path):
    key_file = tmp_path / "cluster.key"
    key_file.touch(0o600)
    key_file.write_text(ClusterKey(b"k" * 32).line)
    (tmp_path / "disk").mkdir()
    with (
        mounted(tmp_path / "disk", "size=8m") as disk,
        cluster("--key-file", str(key_file), "--private") as c,
    ):
        options = ("--name", "b", "--data-dir", str(disk / "data"))
        a = c.add("--name", "a").wait_ready()
        b = c.add(*options).wait_ready()
        wait_until(lambda: is_linked(a) and is_linked(b), "the nodes are linked")
        kept, ended = (
            as_admin(a, "POST", "", {"name": n, "read": ["alerts/"]})["token"] for n in ("kept", "ended")
        )
        assert status(b, ended) == 200
        with pytest.raises(OSError, match="No space"):
            (disk / "filler").write_bytes(bytes(9 << 20))
        told = as_admin(a, "DELETE", "/ended")["confirmation"]
        assert (told["unconfirmed"], told["saved"], status(b, ended)) == (["b"], False, 401)
        (disk / "filler").unlink()
        told = as_admin(a, "DELETE", "/ended")["confirmation"]
        assert (told["confirmed"], told["saved"]) == (["a", "b"], True)
        a.kill()
        b.kill()
        b = c.add(*options).wait_ready()
        assert (status(b, kept), status(b, ended)) == (200, 401)
