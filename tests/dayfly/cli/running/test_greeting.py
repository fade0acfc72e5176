"""The lines with which `dayfly up` greets a person."""

import re

import pytest

from cluster.address import format_address
from dayfly.cli.running.greeting import greeting
from tests.cluster.peer import config
from tests.dayfly.commands import COMMAND, ENVIRONMENT
from tests.dayfly.terminals import in_terminal
from tests.processes import free_port, wait_until

ON = ("multicast", "239.255.77.77:7946")


@pytest.mark.parametrize(
    ("flags", "dashboard", "more"),
    [
        (
            [ON],
            "http://127.0.0.1:8080/",
            "repeat the command with --http 8081. For other machines, use --lan.",
        ),
        ([], "http://127.0.0.1:8080/", "repeat the command with --http 8081 --join 127.0.0.1:47946"),
        ([ON, ("lan", "true")], "http://192.0.2.2:8080/", "repeat the command on another machine"),
        ([("public_url", "https://a.example")], "https://a.example/", "repeat the command"),
        ([("lan", "true")], "http://192.0.2.2:8080/", "on another machine with --join THIS-HOST:47946"),
    ],
)
def test_it_says_how_to_add_a_node(flags: list[tuple[str, str]], dashboard: str, more: str) -> None:
    """The hint fits the settings of the node, and each line fits a terminal of 80 columns."""
    settings = config(*flags)
    url = f"http://{format_address(*settings.http)}"
    lines = greeting(settings, "calm-otter", url, 47946, ["127.0.0.1", "192.0.2.2"]).splitlines()
    assert lines[0] == "calm-otter is up in the cluster 'peer-test'. Ctrl-C stops it."
    assert lines[1].endswith(f" {dashboard}")
    assert more in lines[2]
    assert max(map(len, lines)) <= 80


@pytest.mark.heavy
def test_a_terminal_shows_it_in_place_of_a_log_line() -> None:
    """A person sees a few lines. Programs still get the log line `node up`."""
    port = free_port()
    command = [*COMMAND, "up", "--http", str(port), "--no-multicast", "--name", "amber"]
    with in_terminal(command, ENVIRONMENT) as terminal:
        wait_until(lambda: "Add a node" in terminal.shown, "the node greets")
        assert re.match(
            rf"amber is up in the cluster 'dayfly'\. .*\r\nDashboard: http://127\.0\.0\.1:{port}/\r\nAdd",
            terminal.shown,
        )
        wait_until(lambda: "Phone: none can reach" in terminal.shown, "it says where phones stand")
        terminal.process.terminate()
        wait_until(lambda: "info" in terminal.shown, "the node logs its stop")
        assert re.search(r"^\d\d:\d\d:\d\d \[info\] ", terminal.last_picture, re.MULTILINE)


def test_it_holds_the_address_for_phones_and_the_warnings():
    shown = greeting(config(("lan", "true")), "amber", "http://[::]:8081", 7946, ["192.168.178.200"])
    sentences = " ".join(shown.split())
    assert "Phone: http://192.168.178.200:8081 in the ntfy app" in sentences
    assert "\n  dayfly phone --node 8081\n" in shown
    assert "WARNING: anybody who can reach the HTTP port can post and read" in sentences
    assert max(map(len, shown.splitlines())) <= 80
    assert len(shown.splitlines()) <= 12
