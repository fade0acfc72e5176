"""Machines that are replaced or leave, as `revoke`, `doctor` and `forget` show them."""

import shutil
import signal

import pytest

from tests.dayfly.cli.owner import key, run  # noqa: F401 - fixtures
from tests.dayfly.commands import PATIENT
from tests.processes import cluster, free_port, wait_until

# ruff: noqa: F811
pytestmark = pytest.mark.heavy


def rows(node):
    return sorted(
        (peer["name"], peer["state"], bool(peer["member"])) for peer in node.get("/v1/peers")["peers"]
    )


def stop(node):
    node.signal(signal.SIGTERM)
    assert node.process.wait(60) == 0


@pytest.fixture
def add(key, tmp_path):
    first = f"127.0.0.1:{free_port()}"
    with cluster("--key-file", key, "--down-after", "10s", "--join", first) as c:
        c.constants |= PATIENT

        def add(name, *more):
            address = f"127.0.0.1:{free_port()}" if c.nodes else first
            folder = str(tmp_path / name)
            node = c.add("--name", name, "--peer", address, "--data-dir", folder, *more, multicast=False)
            node.wait_ready()
            return node

        yield add


def test_a_replaced_disk_is_one_row_and_a_warning_until_it_is_forgotten(add, run, tmp_path):
    pi = add("pi")
    nas = add("nas")
    wait_until(lambda: rows(pi) == [("nas", "up", True)], "nas enrols")
    assert run("token", "add", "x", "--post", "x/", "--node", "pi").code == 0
    stop(nas)
    shutil.rmtree(tmp_path / "nas")
    nas.start().wait_ready()
    wait_until(
        lambda: "nas is back, with a new disk" in run("list", "--node", pi.url).out, "the notice comes"
    )
    assert rows(pi) == [("nas", "up", True)]
    revoked = run("token", "revoke", "x", "--node", "pi")
    assert revoked.code == 0
    assert "the old disk of nas" in revoked.err
    forgotten = run("forget", "nas", "--node", pi.url)
    assert forgotten.code == 0
    assert forgotten.lines[0]["old_disks"] == ["nas"]
    assert "old disk" not in run("token", "revoke", "x", "--node", "pi").err
    assert rows(pi) == [("nas", "up", True)]


def test_boots_with_and_without_the_data_disk_leave_one_member(add, run, tmp_path):
    pi = add("pi")
    nas = add("nas")
    wait_until(lambda: rows(pi) == [("nas", "up", True)], "nas enrols")
    mounted, other = tmp_path / "nas", tmp_path / "other"
    other.mkdir()
    for boot in (1, 2, 3, 4):
        assert run("token", "add", f"x{boot}", "--post", "x/", "--node", "pi").code == 0
        stop(nas)
        mounted.rename(tmp_path / "swap")
        other.rename(mounted)
        (tmp_path / "swap").rename(other)
        nas.start().wait_ready()
        wait_until(
            lambda boot=boot: run("list", "--node", pi.url).out.count("is back, with a new disk") == boot,
            "the notice comes",
        )
        assert rows(pi) == [("nas", "up", True)]
        assert run("token", "revoke", f"x{boot}", "--node", "pi").code == 0
        assert run("status", "--node", pi.url).code == 0


def test_machines_leave_by_themselves_keep_a_given_id_or_are_forgotten_together(add, run, tmp_path):
    pi = add("pi")
    web = add("web", "--forget-on-stop")
    pod = add("pod", "--member-id", "worker-1")
    desk = add("desk")
    wait_until(lambda: sum(has_series for _, _, has_series in rows(pi)) == 3, "all enrol")
    id = pod.get("/v1/node")["member"]
    for node in (web, pod, desk):
        stop(node)
    shutil.rmtree(tmp_path / "pod")
    pod = add("pod", "--member-id", "worker-1")
    assert pod.get("/v1/node")["member"] == id
    wait_until(lambda: rows(pi) == [("desk", "stopped", True), ("pod", "up", True)], "pod is back")
    stop(pod)
    forgotten = run("forget", "desk", "typo", "pod", "--node", pi.url)
    assert forgotten.code == 1
    assert "knows no node 'typo'" in forgotten.err
    assert "not confirmed" not in forgotten.err
    assert rows(pi) == []


def test_forgetting_is_unconfirmed_while_a_watched_machine_is_off(add, run):
    pi = add("pi")
    others = [add("nas"), add("web"), add("desk"), add("laptop", "--down-after", "off")]
    wait_until(lambda: sum(is_member for _, _, is_member in rows(pi)) == 4, "all enrol")
    for node in others:
        stop(node)
    partial = run("forget", "desk", "--node", pi.url)
    assert (partial.code, "not confirmed by" in partial.err) == (4, True)
    done = run("forget", "nas", "web", "--node", pi.url)
    assert (done.code, "not confirmed by laptop;" in done.err) == (0, True)
