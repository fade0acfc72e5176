"""A release that knows no plans shares a cluster with one that does."""

import json

import pytest

from tests.processes import cluster, wait_until
from tests.releases.wheels import unpack


@pytest.mark.heavy
def test_an_older_node_shows_no_plan_and_shows_the_message(tmp_path):
    unpack(tmp_path, "1ab1b01")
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

        plan = new.ask("PUT", "/v1/series/jobs/backup?in=10s&wait=all&timeout=5s", "no backup").json()
        assert plan["reach"]["ok"] == 2
        assert shown() == [[], [], []]
        wait_until(old.listing, "the older node has the message")
        assert shown() == [[plan["id"]]] * 3
        assert old.get(f"/v1/records/{plan['id']}")["raw"] == "no backup"
        assert len(old.peers) == 1
