"""Alarms for missing reports, with real processes that are killed or frozen."""

import contextlib
import json
import signal
import subprocess
import sys
import time
from http.client import HTTPConnection

import pytest

from tests.processes import cluster, wait_until

REPORT = "/v1/series/jobs/backup?in=10s&back=again"

SENDER = """
import sys, time, urllib.request
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
while True:
    answer = opener.open(urllib.request.Request(sys.argv[1], b"no backup", method="PUT"))
    print(answer.read().decode().strip(), flush=True)
    time.sleep(60)
"""


@contextlib.contextmanager
def phone(node):
    """Subscribe. Yield a function that returns the next event."""
    with contextlib.closing(HTTPConnection("127.0.0.1", node.port, timeout=60)) as connection:
        connection.request("GET", "/jobs/json")
        with connection.getresponse() as stream:
            assert json.loads(stream.readline())["event"] == "open"
            yield lambda: json.loads(stream.readline())


def test_the_alarm_outlives_the_sender_and_the_node_that_took_the_report(record_property):
    with cluster() as c:
        # On a busy machine, a peer can take longer than the real limit to confirm its copy.
        c.constants["api.apps.series.planning.PLAN_COPY_S"] = 30.0
        taker, *others = c.start(3)
        with phone(others[0]) as first, phone(others[1]) as second:
            command = [sys.executable, "-c", SENDER, taker.url + REPORT]
            with subprocess.Popen(command, stdout=subprocess.PIPE) as sender:
                line = sender.stdout.readline()
                sender.kill()
            taker.kill()
            plan = json.loads(line)
            assert "warning" not in plan
            alarms = []
            for receive in (first, second):
                alarms.append(receive())
                late_s = time.time() - plan["due_at"] / 1000
                record_property("late_s", round(late_s, 3))
                assert late_s >= 0
            assert alarms[0] == alarms[1]
            assert (f"jobs/{alarms[0]['id']}", alarms[0]["message"]) == (plan["id"], "no backup")
            for node in others:
                assert node.get("/v1/series?waiting=1")["series"][0]["late_since"] == plan["due_at"]
            assert others[0].ask("PUT", REPORT, "no backup").status == 201
            assert [first()["message"], second()["message"]] == ["again", "again"]
        for node in others:
            assert [record["raw"] for record in node.listing()] == ["no backup", "again"]


@pytest.mark.heavy
def test_a_node_that_was_frozen_through_the_renewals_raises_no_false_alarm():
    with cluster() as c:
        frozen, taker, _ = c.start(3)
        with phone(frozen) as receive:
            first = taker.ask("PUT", f"{REPORT}&wait=all&timeout=30s", "false alarm")
            assert first.status == 201
            frozen.signal(signal.SIGSTOP)
            while time.time() < first.json()["due_at"] / 1000 + 1:
                assert taker.ask("PUT", REPORT, "false alarm").status == 201
                time.sleep(1)
            # This alarm proves that the node fires again, and any false one would come before it.
            assert taker.ask("PUT", REPORT, "true alarm").status == 201
            frozen.signal(signal.SIGCONT)
            assert receive().get("message") == "true alarm"
        for node in c.nodes:
            wait_until(node.listing, "the alarm has arrived")
            assert [record["raw"] for record in node.listing()] == ["true alarm"]
            assert b'dayfly_planned_total{result="withdrawn"} 0.0' in node.ask("GET", "/metrics").body
