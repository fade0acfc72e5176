"""Three machines, set up by `init` and `join`, remember and miss each other.

With `DAYFLY_TEST_LONG=1` each machine fails in turn, with the 30 s that `init` chooses, and `-s` shows times.
"""

import json
import re
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager

import pytest

from tests.hosts.machines import Machine, wait_linked
from tests.hosts.network import network
from tests.hosts.nodes import LONG, seconds
from tests.processes import wait_until
from tests.releases.clock import SET_BACK

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(600)]

A_MONTH_AGO = (sys.executable, "-c", SET_BACK, str(30 * 86_400 * 10**9))


@contextmanager
def house(folder, down_after, prefix=()):
    """`prefix` is for the set-up and the first run of each node."""
    with network(3) as net, ExitStack() as stack:
        machines = [Machine(host, folder, stack) for host in net.hosts]
        for each in machines:
            each.prefix = prefix
            line = "dayfly init" if each is machines[0] else machines[0].run("dayfly invite")
            each.run(f"{line} --down-after {down_after}")
            each.up()
        wait_linked(*machines)
        for each in machines:
            each.prefix = ()
        yield net, machines


def restart(*machines):
    for each in machines:
        each.stop()
    for each in machines:
        each.up()


def listed(machine):
    return [peer["name"] or peer["address"] for peer in machine.admin("/v1/peers")["peers"]]


@contextmanager
def subscribed(machine):
    """Yield a function that returns the texts under `nodes/` that `dayfly watch` has printed."""
    path = machine.log.with_suffix(".watch")
    with (
        path.open("w") as out,
        machine.start(
            "dayfly watch --prefix nodes/ --since all", stdin=subprocess.DEVNULL, stdout=out
        ) as run,
    ):
        try:
            yield lambda: [json.loads(line)["raw"] for line in path.read_text().split("\n")[:-1]]
        finally:
            run.kill()


def wait_told(subscribers, patterns):
    wait_until(lambda: all(len(texts()) >= len(patterns) for texts in subscribers), patterns[-1], 180)
    for texts in subscribers:
        assert re.fullmatch("\n".join(patterns), "\n".join(texts()))


def test_a_power_cut_is_told_once_and_a_rolling_restart_is_not(tmp_path):
    with house(tmp_path, f"{seconds(10, 30)}s") as (net, machines):
        for each in machines:
            restart(each)
            wait_linked(*machines)
        expected = []
        for victim in machines if LONG else machines[:1]:
            others = [each for each in machines if each is not victim]
            with subscribed(others[0]) as first, subscribed(others[1]) as second:
                net.split([victim.host])
                victim.kill()
                cut_s = time.monotonic()
                expected.append(f"{victim.name} is down")
                wait_told((first, second), expected)
                down_s = time.monotonic()
                net.heal()
                victim.up()
                expected.append(rf"{victim.name} is back after .*")
                wait_told((first, second), expected)
                print(f"told after {down_s - cut_s:.1f} s and {time.monotonic() - down_s:.1f} s: {first()}")
                # A second copy of a notice would arrive before this record.
                wait_linked(*machines)
                victim.admin("/v1/records", {"id": f"nodes/end-{victim.name}", "raw": "end"})
                expected.append("end")
                wait_told((first, second), expected)


def test_revoke_and_rekey_count_a_machine_that_is_off(tmp_path):
    with house(tmp_path, "off", A_MONTH_AGO) as (_, (a, b, c)):
        a.token("old")
        c.stop()
        restart(a, b)
        wait_linked(a, b)
        for each in (a, b):
            assert "not confirmed by host3" in each.run("dayfly token revoke old", 4)
            (off,) = (peer for peer in each.admin("/v1/peers")["peers"] if peer["state"] != "up")
            assert (off["name"], off["address"]) == ("host3", "10.77.0.3:7946")

        assert "Nodes that stay: host1, host3" in a.run("dayfly rekey --remove host2", 2)
        (line,) = a.run("dayfly rekey --remove host2 --yes").splitlines()
        b.stop()
        c.up()
        c.run(line)
        wait_linked(a, c)
        assert listed(c) == ["host1"]
        c.stop()
        restart(a)
        assert listed(a) == ["host3"]
        assert a.run("dayfly rekey --remove host3 --yes") == ""
        restart(a)
        assert listed(a) == []


def test_the_address_of_the_inviter_is_no_condition(tmp_path):
    with house(tmp_path, "off", A_MONTH_AGO) as (net, (a, b, c)):
        token = b.token("kept")
        b.token("old")
        net.split([a.host])
        a.kill()
        # A node that waited for the inviter would then never become ready.
        settings = next(b.home.rglob("dayfly.toml"))
        settings.write_text(f'join_timeout = "1h"\n{settings.read_text()}')
        restart(c, b)
        took_s = wait_until(lambda: c.ask(b, "/v1/records", token)[0] == 200, "the token works")
        print(f"the token worked after {took_s:.1f} s")

        a.host.move("10.77.0.9")
        net.heal()
        a.up()
        wait_linked(a, b, c)
        b.run("dayfly token revoke old")
        restart(b)
        wait_linked(a, b, c)
        b.run("dayfly token revoke kept")
        assert listed(b) == ["host1", "host3"]
        # Its exit code also depends on the load of this machine.
        findings, _ = b.start("dayfly doctor", stdout=subprocess.PIPE).communicate(timeout=60)
        assert "host1, host3" in findings
        assert {json.loads(line)["level"] for line in findings.splitlines() if "10.77.0.1:" in line} <= {
            "good"
        }
