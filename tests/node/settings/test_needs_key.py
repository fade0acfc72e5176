"""A key closes the client port, and credentials and the image need a key."""

import os
from pathlib import Path

import pytest

from dayfly import Client, NodeRefused, run_node
from dayfly.embedded.settings import config_of
from node.settings import needs_key
from node.settings.config import load
from node.settings.needs_key import check_key
from node.settings.sources import ConfigError, gather, is_private
from tests.dayfly.commands import dayfly
from tests.processes import NodeProcess, free_port, wait_until


@pytest.fixture
def key(tmp_path):
    assert dayfly("keygen", "-o", str(tmp_path / "key")).code == 0
    return str(tmp_path / "key")


def started(environment=None, file=Path(os.devnull), **flags):
    gathered = gather({name: [text] for name, text in flags.items()}, environment or {}, file)
    check_key(config := load(gathered), gathered)
    return config


def test_a_node_with_a_key_serves_only_its_own_user(key):
    port = free_port()
    node = NodeProcess(["--http", str(port), "--no-multicast", "--key-file", key], port, exact=True)
    try:
        node.start().wait_ready()
        # Such a node was open in 0.15.0, so its operator and its clients are told what has closed it.
        wait_until(lambda: "--no-private" in node.log.read_text(), "the log names the way out")
        assert "--no-private" in node.ask("GET", "/v1/records").json()["detail"]
        assert node.ask("GET", "/listAllRecentData").status == 401
        assert node.ask("POST", "/v1/records", "hello").status == 401
        assert dayfly("post", "hello", "--node", node.url).code == 0
    finally:
        node.kill()
        node.log.unlink()


@pytest.mark.parametrize(
    ("settings", "is_named"),
    [({"http": 0}, True), ({"http": 0, "private": True}, False), ({"write_token": "pen"}, False)],
)
def test_a_refusal_names_the_key_only_if_that_has_made_the_node_private(key, settings, is_named):
    with (
        run_node(key_file=key, **settings) as node,
        pytest.raises(NodeRefused, match="posting needs") as refused,
    ):
        Client(node.url).post("hello")
    assert ("private=False" in str(refused.value)) is is_named


def test_only_the_user_opens_a_node_with_a_key(key):
    assert started({"DAYFLY_KEY": Path(key).read_text().splitlines()[-1]}).private
    assert started({"DAYFLY_PRIVATE": ""}, key_file=key).private
    assert not started({"DAYFLY_PRIVATE": "false"}, key_file=key).private
    assert not started(lan="true").private


def test_printed_settings_do_not_keep_a_node_open_that_gets_a_key(key, tmp_path):
    (file := tmp_path / "printed.toml").write_text(dayfly("up", "--print-config").out)
    assert started(file=file, key_file=key).private


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('key_file = "k"', True),
        ("key = 'k'\nttl = = 1", True),
        ('key_file = "k"\nprivate = false', False),
        ('key_file = ""\nkey = ""  # default', False),
        ('# key_file = "k"\nhttp_key = "k"', False),
    ],
)
def test_a_file_with_a_key_is_private(tmp_path, text, expected):
    (file := tmp_path / "dayfly.toml").write_text(text)
    assert is_private(file) is expected


@pytest.mark.parametrize(
    "flags",
    [
        {"private": "true"},
        {"read_token": "eye"},
        {"write_token": "pen", "lan": "true"},
        {"auth_user": "ann", "auth_password": "word", "peer": "192.0.2.1:7946"},
    ],
)
def test_credentials_need_a_key_or_consent(flags, key):
    with pytest.raises(ConfigError, match=r"(?s)--key-file FILE.*cannot copy.*running cluster: --open$"):
        started(**flags)
    assert started(**flags, open="true").open
    assert started(**flags, key_file=key).private


def test_a_password_for_posting_needs_no_key_while_the_peer_port_is_local():
    assert started({"AUTH_USER": "ann", "AUTH_PASSWORD": "word"}, http="[::]:8080").access.anyone_reads


def test_the_refusal_speaks_as_the_user_did(tmp_path):
    (tmp_path / "dayfly.toml").write_text("private = true")
    refused = dayfly("up", "--http", "0", "--no-multicast", cwd=tmp_path)
    assert (refused.code, refused.err.split(": ")[-1]) == (2, "open = true\n")
    with pytest.raises(ConfigError, match=r"(?s)^AUTH_PASSWORD: .*DAYFLY_KEY_FILE=.*DAYFLY_OPEN=true"):
        started({"AUTH_USER": "ann", "AUTH_PASSWORD": "word"}, lan="true")
    with pytest.raises(ValueError, match=r"(?s)^write_token: .*key_file=.*open=True"):
        run_node(lan=True, write_token="pen")


def test_the_file_of_a_service_is_checked_without_its_key(tmp_path):
    (file := tmp_path / "service.toml").write_text("private = true")
    assert dayfly("up", "--config", str(file), "--print-config").code == 0
    assert dayfly("up", "--private", "--print-config").code == 2


def test_the_image_needs_a_key_or_consent(monkeypatch, key):
    monkeypatch.setattr(needs_key, "in_image", lambda: True)
    with pytest.raises(ConfigError, match=r"(?s)`dayfly init`.*DAYFLY_OPEN=true"):
        started()
    assert started({"DAYFLY_OPEN": "true"}).access.is_open
    assert started({"DAYFLY_KEY_FILE": key}).private


def test_an_embedded_node_with_a_key_is_open_to_its_machine_only(key):
    config = config_of({"lan": True, "key_file": key})
    assert (config.http[0], config.peer[0], config.private) == ("127.0.0.1", "::", False)
    for more in ({"http": 8080}, {"private": True}, {"redis": "0.0.0.0:6379"}, {"trusted_proxy": "::1"}):
        assert config_of({"lan": True, "key_file": key} | more).private
    with run_node(key_file=key) as node:
        assert Client(node.url).post("hello").result == "stored"


def test_an_embedded_node_that_nobody_finds_needs_no_key():
    with run_node(private=True, write_token="pen", lan=False) as node:
        assert Client(node.url, token="pen").post("hello").result == "stored"
