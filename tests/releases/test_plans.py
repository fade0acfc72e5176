"""A release that knows no plans shares a cluster with one that does."""

import json

import pytest

from tests.processes import cluster, wait_until
from tests.releases.wheels import unpack


@pytest.mark.heavy
def test_an_older_node_shows_no_plan_and_shows_the_message(tmp_path):
    unpack(tmp_path, "0.2.0.dev0")
    with cluster() as c:
        new = c.add()
        c.code = tmp_path
        old = c.add()
        c.wait_linked()

        def shown():
            polled = old.ask("GET", "/jobs/json?poll=1&scheduled=1").body.splitlines()
            return [
                [record["id"] for record in old.listing()],
                [record["id"] for record in old.get("/v1/records")["records"]],
                [f"jobs/{json.loads(line)['id']}" for line in polled],
            ]

        plan = new.ask("PUT", "/v1/series/jobs/backup?in=10s&wait=all&timeout=30s", "no backup").json()
        assert plan["reach"]["ok"] == 2
        assert shown() == [[], [], []]
        wait_until(old.listing, "the older node has the message")
        assert shown() == [[plan["id"]]] * 3
        assert old.get(f"/v1/records/{plan['id']}")["raw"] == "no backup"
        assert len(old.peers) == 1


@pytest.mark.heavy
def test_a_retracted_text_leaves_the_disks_of_an_older_node_and_of_one_that_was_off(tmp_path):
    folders = [tmp_path / name for name in ("new", "away", "old")]

    def holders():
        files = [path for folder in folders for path in folder.glob("journal*")]
        return {path.parent.name for path in files if b"SECRET" in path.read_bytes()}

    (code := tmp_path / "code").mkdir()
    unpack(code, "0.2.0")
    with cluster() as c:
        new, away = (c.add("--data-dir", str(folder)) for folder in folders[:2])
        ours, c.code = c.code, code
        c.add("--data-dir", str(folders[2]))
        c.wait_linked()
        assert new.ask("PUT", "/v1/series/home/code?in=3d&wait=all&timeout=30s", "SECRET").status == 201
        wait_until(lambda: len(holders()) == 3, "all have saved the plan")
        away.kill()
        assert new.ask("DELETE", "/v1/series/home/code").json()["cancelled"]
        wait_until(lambda: holders() == {"away"}, "the running nodes have erased it")
        c.code = ours
        c.add("--data-dir", str(folders[1]))
        wait_until(lambda: not holders(), "the node that returns has erased it")
