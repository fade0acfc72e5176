"""Real nodes whose stores are full: what clients are told, and what survives a restart."""

import json

import pytest
from msgspec.json import decode

from dayfly import Client
from dayfly.cli.doctor.contents import content_findings
from dayfly.cli.doctor.node_state import NodeState
from tests.dayfly.commands import ENVIRONMENT, Result, dayfly
from tests.forked import run_forked
from tests.partitions import hub
from tests.processes import ROOT, cluster, free_port, wait_until


def flood(node, count):
    lines = "\n".join(json.dumps({"id": f"logs/{n}", "raw": "a line"}) for n in range(count))
    node.ask("POST", "/v1/records", lines, content_type="application/x-ndjson")


def define(node, name):
    assert node.ask("PUT", f"/v1/series/{name}?in=1h&back=back", "late").status == 201


def texts(node, prefix):
    return [record["raw"] for record in node.listing() if record["id"].startswith(prefix)]


@pytest.mark.parametrize(
    ("option", "is_advised"), [("--redis-ttl=off", True), ("--redis-ttl=5m", False), ("--ttl=5m", False)]
)
def test_the_advice_names_redis_ttl_where_it_is_missing(option, is_advised):
    def of_store(node):
        return [each for each in Client(node.url).status().warnings if "its store is full" in each.found]

    with cluster("--name", "pi", "--records-max", "50") as nodes:
        pi = nodes.add("--redis", str(free_port()), option).wait_ready()
        flood(pi, 100)
        wait_until(lambda: bool(of_store(pi)), "the store is full")
        [warning] = of_store(pi)
        assert warning.found == "pi refuses posts: its store is full (--records-max 50), mostly of logs/"
        assert ("--redis-ttl 5m" in warning.fix) == is_advised
        [store] = [
            each
            for each in content_findings(decode(pi.ask("GET", "/v1/node").body, type=NodeState))
            if each.check == "store"
        ]
        assert ("--redis-ttl 5m" in store.fix) == is_advised


def test_a_small_node_is_named_by_the_others_and_warns_its_readers():
    with cluster() as nodes:
        nas, pi = nodes.add("--name", "nas"), nodes.add("--name", "pi", "--records-max", "50")
        nodes.wait_linked()
        define(nas, "jobs/a")
        assert nas.ask("PUT", "/v1/series/home/door?wait=all", "closed").status == 201
        assert dayfly("get", "home/door", "--node", pi.url).err == ""
        flood(nas, 100)
        nas.ask("PUT", "/v1/series/home/door", "open")
        wait_until(lambda: Client(nas.url).status().summary == "pi full", "the nas names the pi")
        warnings = [each.found for each in Client(nas.url).status().warnings]
        assert "pi refuses posts: its store is full (--records-max 50), mostly of logs/" in warnings

        for path in ("/v1/series/home/door", "/v1/records", "/v1/records/logs/99", "/listAllRecentData"):
            assert "no room" in pi.ask("GET", path).headers["warning"], path
            assert "warning" not in nas.ask("GET", path).headers
        stale = dayfly("get", "home/door", "--node", pi.url)
        assert (stale.code, "closed" in stale.out, stale.err.count("may be outdated")) == (4, True, 1)
        words = ["get", "home/door", "--node", f"{pi.url},{nas.url}"]
        patient = {"dayfly.client.http.health.PROBE_S": 30.0}  # On a busy machine, the nas may answer late.
        fresh = Result(run_forked(words, input=b"", cwd=ROOT, env=ENVIRONMENT, timeout=60, constants=patient))
        assert ("open" in fresh.out, fresh.err) == (True, "")

        reported = pi.ask("PUT", "/v1/series/jobs/a?in=1h&back=back&wait=all", "late")
        assert (reported.status, reported.json()["reach"]["ok"]) == (201, 2)
        assert pi.ask("PUT", "/v1/series/jobs/new?in=1h&back=back", "late").status == 507


@pytest.mark.heavy
def test_a_node_behind_a_full_one_warns_its_readers():
    with cluster() as nodes:
        _, near, far = hub(nodes, ("--records-max", "50"), near=(), far=())
        assert near.ask("PUT", "/v1/series/home/door?wait=all", "closed").status == 201
        assert "warning" not in far.ask("GET", "/v1/series/home/door").headers
        flood(near, 100)
        near.ask("PUT", "/v1/series/home/door", "open")
        wait_until(lambda: "dayfly-incomplete" in far.ask("GET", "/v1/records").headers, "it warns", 20)
        stale = dayfly("get", "home/door", "--node", far.url)
        assert ("closed" in stale.out, "only through a full node" in stale.err) == (True, True)
        near.kill()
        wait_until(lambda: "warning" not in far.ask("GET", "/v1/records").headers, "nobody is behind it")


@pytest.mark.heavy
def test_reports_survive_a_kill_and_count_after_a_start_with_lower_limits(tmp_path):
    with cluster("--data-dir", str(tmp_path)) as nodes:
        node = nodes.add("--records-max", "300").wait_ready()
        define(node, "jobs/a")
        flood(node, 400)
        assert node.ask("POST", "/v1/ping/jobs/a/fail", "broke").status == 200
        node.kill()
        node.start().wait_ready()
        assert node.get("/v1/checks/jobs/a")["state"] == "failed"
        assert "warning" not in node.ask("GET", "/v1/records").headers
        node.kill()

        node.arguments[-1] = "160"
        node.start().wait_ready()
        assert "no room" in node.ask("GET", "/v1/records").headers["warning"]
        assert node.ask("DELETE", "/v1/records/logs/250").status == 200
        assert node.ask("POST", "/v1/ping/jobs/a").status == 200
        assert texts(node, "jobs/") == ["jobs/a failed\nbroke", "back"]


@pytest.mark.heavy
def test_the_log_says_once_that_the_store_is_full_and_once_that_it_has_room():
    full, room = "its store is full (--bytes-max 2097152)", "has room for posts again"
    with cluster() as nodes:
        node = nodes.add("--bytes-max", "2MiB").wait_ready()
        for number in range(4):
            assert node.ask("PUT", f"/v1/records/logs/{number}", "x" * 522_000).status == 201
        wait_until(lambda: full in node.log.read_text(), "the log names the limit")
        assert room not in node.log.read_text()
        assert node.ask("DELETE", "/v1/records/logs/0").status == 200
        wait_until(lambda: room in node.log.read_text(), "the log tells of the end")
        assert (node.log.read_text().count(full), node.log.read_text().count(room)) == (1, 1)
