"""Which address a phone is given, and what it is told."""

import pytest

from api.access.client_location import ClientLocation
from api.routes.phone import Certificate, instructions, servers
from cluster.address import format_address
from dayfly.cli.phone import code_lines
from tests.cluster.peer import config

LAN = ("lan", "true")
HERE = ClientLocation("127.0.0.1", "localhost", "http://localhost:8080", "127.0.0.1")
PORT_OF_CONTAINER = ClientLocation("172.17.0.1", "localhost", "http://localhost:8080", "172.17.0.2")
ALIAS_OF_LOOPBACK = ClientLocation("127.0.0.1", "desk", "http://desk:8080", "127.0.1.1")
NEIGHBOUR = ClientLocation("192.0.2.9", "192.0.2.3", "http://192.0.2.3:8080", "192.0.2.3")
PROXIED = ClientLocation("", "a.example", "https://a.example", "")


@pytest.mark.parametrize(
    ("flags", "location", "addresses", "expected"),
    [
        ([LAN], HERE, ["192.0.2.2", "192.0.2.3"], ["http://192.0.2.2:8080", "http://192.0.2.3:8080"]),
        ([LAN], HERE, ["fd00::2"], ["http://[fd00::2]:8080"]),
        ([LAN], NEIGHBOUR, ["192.0.2.2", "192.0.2.3"], ["http://192.0.2.3:8080"]),
        ([LAN], ALIAS_OF_LOOPBACK, ["192.0.2.2"], ["http://192.0.2.2:8080"]),
        ([LAN, ("public_url", "http://localhost:8080")], HERE, ["192.0.2.2"], ["http://192.0.2.2:8080"]),
        ([("public_url", "https://b.example")], HERE, [], ["https://b.example"]),
        ([], PROXIED, [], ["https://a.example"]),
        ([], HERE, ["192.0.2.2"], "dayfly up --lan"),
        ([], ALIAS_OF_LOOPBACK, ["192.0.2.2"], "dayfly up --lan"),
        ([LAN, ("http", "127.0.0.1:81")], HERE, ["192.0.2.2"], "--lan --http 81"),
        ([LAN], HERE, [], "no network address"),
        ([LAN], PORT_OF_CONTAINER, ["172.17.0.2"], "--public-url"),
    ],
)
def test_the_address_is_one_that_a_phone_reaches_or_the_fix_is_named(flags, location, addresses, expected):
    settings = config(*flags)
    found = servers(settings, location, f"http://{format_address(*settings.http)}", addresses)
    if isinstance(expected, list):
        assert found == expected
    else:
        assert expected in f"{found.text} {found.literal}"


def view(server, *flags, certificate=None):
    return instructions(config(*flags), "alerts", [server], certificate, is_admin=False)


def test_only_a_link_to_plain_http_says_so():
    assert view("http://a:8080").codes[0].url == "ntfy://a:8080/alerts?secure=false"
    assert view("https://a").codes[0].url == "ntfy://a/alerts"


def test_a_node_without_a_key_does_not_advise_a_command_that_needs_one():
    token = view("http://a", ("read_token", "secret-word")).steps[0]
    assert "--read-token" in token.text
    assert "secret-word" not in token.text
    assert token.literal == ""


def test_an_iphone_gets_the_url_that_the_upstream_wakes():
    shown = view("http://a", ("ntfy_upstream", "http://127.0.0.1:9"), ("ntfy_phone_url", "http://balancer"))
    assert shown.steps[-1].text.endswith("type http://balancer")


def test_a_certificate_for_an_earlier_address_is_reported():
    certificate = Certificate("AB", frozenset({"192.0.2.2"}))
    for host, stale in (("192.0.2.2", False), ("192.0.2.3", True)):
        steps = view(f"https://{host}:8080", certificate=certificate).steps
        assert any(step.literal == "dayfly init --certificate" for step in steps) == stale


@pytest.mark.parametrize(("columns", "left_out"), [(80, False), (40, False), (20, True)])
def test_no_code_is_wrapped(columns, left_out):
    lines = list(code_lines(view("http://192.168.178.200:8080").codes, columns))
    widths = [sum(map(len, line.replace("\x1b[38;5;16;48;5;231m", "").split("\x1b[0m"))) for line in lines]
    assert all(width <= columns for width, line in zip(widths, lines, strict=True) if "\x1b" in line)
    assert any("\x1b" in line for line in lines) != left_out
    assert any("a terminal needs" in line for line in lines) == left_out
