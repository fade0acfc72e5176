"""`dayfly watch --name NAME --current`."""

import signal

import pytest

from cluster.tokens.entry import key_of
from dayfly import Client, run_node
from tests.dayfly.commands import COMMAND, dayfly
from tests.dayfly.late_values import late_values
from tests.processes import wait_until
from tests.programs import running

NO_VALUE = "dayfly: home/lamp has no value; waiting for one"


def acting(url, *names):
    options = [f"--name={name}" for name in names]
    return running(*COMMAND, "watch", "--node", url, "--current", *options, "--", "sh", "-c", 'echo "$(cat)"')


def test_a_late_value_runs_nothing():
    with late_values("home/lamp", "on") as (url, heal):
        client = Client(url)
        client.set("home/lamp", "off")
        client.set("yard/mark", "first")
        with acting(url, "home/lamp", "yard/mark") as watch:
            watch.wait_for("first")
            heal()
            client.set("yard/mark", "last")
            watch.wait_for("last")
            assert watch.log.read_text().split() == ["off", "first", "last"]


def test_the_command_follows_each_change_of_its_name(node, client):
    expected = []

    def expect(line):
        expected.append(line)
        wait_until(lambda: len(watch.log.read_text().splitlines()) >= len(expected), f"it prints {line}")
        assert watch.log.read_text().splitlines() == expected

    client.set("home/lamp2", "other")
    with acting(node.url, "home/lamp") as watch:
        expect(NO_VALUE)
        client.set("home/lamp2", "other")
        client.set("home/lamp", "on")
        expect("on")
        node.ask("PUT", "/home/lamp/clear")
        off = client.set("home/lamp", "off")
        expect("off")
        client.retract(off.id)
        expect("on")
        node.ask("DELETE", "/home/lamp")
        expect(NO_VALUE)
        watch.process.send_signal(signal.SIGTERM)
        assert watch.process.wait(20) == 0


@pytest.mark.parametrize("option", ["--state=file", "--since=now", "--prefix=a/", "--parallel=2"])
def test_an_option_that_could_end_on_an_outdated_value_is_refused(run, option):
    done = run("watch", "--current", "--name", "a/b", option)
    assert done.code == 2
    assert done.err.endswith(f"{option.partition('=')[0]}\n")


def test_a_missing_name_is_refused(run):
    done = run("watch", "--current")
    assert done.code == 2
    assert "needs a name" in done.err


@pytest.mark.parametrize("others", [0, 40])
def test_a_token_needs_only_the_name_and_is_refused_for_another(tmp_path, others):
    file = tmp_path / "tokens"
    file.touch(0o600)
    rights = "read=home/room/lamp* read=home/lamp* post=home/"
    file.write_text(f"v1 lamp sha256:{key_of('lamp').hex()} {rights}\n")
    # With so many names, the command asks for their folders.
    names = [f"--name=home/room/lamp{number}" for number in range(others)] or ["--name=home/lamp"]
    with run_node(private=True, tokens_file=file) as node:
        command = ("watch", "--current", "--node", node.url, "--token", "lamp", *names)
        done = dayfly(*command, "--name", "home/door")
        assert done.code == 1
        assert "'home/" in done.err
        with running(*COMMAND, *command) as watch:
            watch.wait_for("has no value")
            client = Client(node.url, token="lamp")
            client.set("home/room/lamp-other", "unasked")
            client.set(names[0].removeprefix("--name="), "keepalive")
            watch.wait_for("keepalive")
            assert "unasked" not in watch.log.read_text()
