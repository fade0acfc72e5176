"""Settings: which source wins, which values are allowed, and what an error says."""

import re
from collections.abc import Sequence
from dataclasses import replace
from hashlib import sha256
from ipaddress import ip_network
from math import inf
from pathlib import Path
from typing import Any

import pytest

from cluster.keys.cluster_key import ClusterKey
from dayfly.client.request import BadOption, NodeAddress
from node.settings import values
from node.settings.config import Config, load
from node.settings.sources import ConfigError, gather
from node.settings.table import SETTINGS, SETTINGS_BY_FIELD
from node.settings.targets import parse_target
from node.settings.values import TTL_MS_MAX

ONE, TWO = ClusterKey(b"1" * 32), ClusterKey(b"2" * 32)

KINDS: dict[str, tuple[str, str, str, Any]] = {
    "http": ("10.0.0.1:1", "10.0.0.2:2", "10.0.0.3:3", ("10.0.0.3", 3)),
    "peer": ("10.0.0.1:1", "10.0.0.2:2", "[::1]:3", ("::1", 3)),
    "join": ("a:1", "b:2", "c:3", ("c:3",)),
    "join_timeout": ("0", "1m", "5s", 5.0),
    "cluster": ("red", "green", "blue", "blue"),
    "ttl": ("1h", "2h", "3h", 3 * 3600 * 1000),
    "sync_interval": ("1s", "2s", "1500ms", 1.5),
    "mesh_max": ("4", "100", "9", 9),
    "compression": ("off", "auto", "off", "off"),
    "lan": ("false", "false", "true", True),
    "key_file": ("/one", "/two", "/three.key", Path("/three.key")),
    "key": (ONE.line, TWO.line, f"{TWO.line}\n{ONE.line}", (TWO, ONE)),
    "open": ("false", "false", "true", True),
    "private": ("false", "false", "true", True),
    "open_retract": ("false", "false", "true", True),
    "http_plain": ("false", "false", "true", True),
    "refuse_plain_tokens": ("false", "false", "true", True),
    "multicast": ("224.0.0.9:1", "224.0.0.9:2", "239.0.0.9:3", ("239.0.0.9", 3)),
    "name": ("ash", "birch", "cedar", "cedar"),
    "http_host": ("a.example", "b.example", "C.example", frozenset({"c.example"})),
    "http_origin": (
        "http://a.example",
        "https://b.example:8443",
        "https://C.example:443",
        frozenset({"https://c.example"}),
    ),
    "public_url": ("http://a", "http://b:1", "HTTPS://C.example:443/", "https://c.example"),
    "trusted_proxy": ("::1", "10.0.0.0/8", "::ffff:10.0.0.1", (ip_network("10.0.0.1/32"),)),
    "http_cert": ("/a.pem", "/b.pem", "c.pem", Path("c.pem")),
    "http_key": ("/a.pem", "/b.pem", "c.pem", Path("c.pem")),
    "auth_user": ("ann", "bob", "cy", "cy"),
    "auth_password": ("a", "b", "c c", sha256(b"c c").digest()),
    "write_token": ("a", "b", "c:c", sha256(b"c:c").digest()),
    "read_token": ("a", "b", "c", sha256(b"c").digest()),
    "tokens_file": ("/a", "/b", "c", Path("c")),
    "post_rate": ("auto", "1", "off", inf),
    "data_dir": ("/one", "/two", "/three/3", Path("/three/3")),
    "records_max": ("1", "2", "3", 3),
    "connections_max": ("4", "5", "6", 6),
    "bytes_max": ("1MiB", "2MiB", "3MiB", 3 << 20),
    "record_memory": ("1MiB", "2MiB", "3MiB", 3 << 20),
    "redis_ttl": ("off", "10s", "5m", 300),
    "redis": ("1", "0.0.0.0:2", "3", ("127.0.0.1", 3)),
    "files": ("all", "off", "on-demand", "on-demand"),
    "files_max": ("1GiB", "2GB", "3TiB", 3 << 40),
    "file_rate": ("1MB", "2MiB", "3MB/s", 3_000_000),
    "member_id": ("ash", "birch", "cedar", "cedar"),
    "forget_on_stop": ("false", "false", "true", True),
    "wait_if_refused": ("false", "false", "true", True),
    "down_after": ("10s", "off", "2m", 120),
    "attachment_max": ("1MB", "off", "3MiB", 3 << 20),
    "target": ("http://a", "http://b", "http://c", (parse_target("http://c"),)),
    "encoders": ("2", "3", "0", 0),
    "ffmpeg": ("/a", "/b", "/c/ffmpeg", Path("/c/ffmpeg")),
    "video_max": ("1h", "2h", "10m", 600.0),
    "ntfy_upstream": ("http://a", "http://b", "https://C.example/", "https://c.example"),
    "ntfy_upstream_token": ("a", "b", "tk_c", "tk_c"),
    "ntfy_phone_url": ("http://a", "http://b", "http://c:80", ("http://c",)),
    "downloads_max": ("4", "5", "6", 6),
    "validator": ("md5", "ed25519", "hmac-sha256", "hmac-sha256"),
    "drop_publisher": ("a@1", "b@2", "c@3", frozenset({"c@3"})),
    "unsigned": ("a/", "b/", "ops", frozenset({"ops/"})),
    "validator_key_file": ("/one", "/two", "/three/3", Path("/three/3")),
    "log_format": ("text", "text", "json", "json"),
    "log_level": ("debug", "info", "error", "error"),
}
"""For each setting: three valid texts, and the parsed value of the third."""

TOGETHER: dict[str, dict[str, Sequence[str]]] = {
    "http_key": {"http_cert": ["x"]},
    "ntfy_upstream": {"public_url": ["http://x"]},
    "ntfy_upstream_token": {"public_url": ["http://x"], "ntfy_upstream": ["http://y"]},
    "ntfy_phone_url": {"ntfy_upstream": ["http://y"]},
    "down_after": {"data_dir": ["x"]},
    "tokens_file": {"private": ["true"]},
    "auth_user": {"auth_password": ["x"]},
    "auth_password": {"auth_user": ["x"]},
    "validator": {"validator_key_file": ["f"]},
    "validator_key_file": {"validator": ["ed25519"]},
    "unsigned": {"validator": ["ed25519"], "validator_key_file": ["f"]},
}
"""Settings that are valid only together with another one."""


@pytest.fixture(autouse=True)
def nowhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Work in an empty directory with an empty home, so that no settings file is found by accident."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))


def load_from(
    flags: dict[str, Sequence[str]] | None = None,
    environment: dict[str, str] | None = None,
    file: Path | None = None,
) -> Config:
    return load(gather(flags or {}, environment or {}, file))


def refusal(
    flags: dict[str, Sequence[str]] | None = None,
    environment: dict[str, str] | None = None,
    file: Path | None = None,
) -> str:
    with pytest.raises(ConfigError) as caught:
        load_from(flags, environment, file)
    return str(caught.value)


def write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o600)
    return path


# --- where a value comes from ---------------------------------------------------------------------------


def test_every_setting_is_tried_here() -> None:
    """Each setting has a row in the table `KINDS` above. A new setting needs one too."""
    assert set(KINDS) == {s.key for s in SETTINGS}


@pytest.mark.parametrize("key", KINDS)
def test_flag_beats_environment_beats_file_beats_default(key: str, tmp_path: Path) -> None:
    """For every setting, a flag wins over the environment, then a file, then the default.

    The source is reported.
    """
    one, two, three, meaning = KINDS[key]
    field, setting = next((f, s) for f, s in SETTINGS_BY_FIELD.items() if s.key == key)
    file = write(tmp_path / "f.toml", f'{key} = "{one}"\n')
    environment = {setting.env: two}
    steps = [
        (gather({key: [three]}, environment, file), three, f"--{setting.name}"),
        (gather({}, environment, file), two, setting.env),
        (gather({}, {}, file), one, str(file)),
    ]
    for gathered, text, source in steps:
        assert [(o.text, o.source) for o in gathered[key]] == [(text, source)]
    defaults = gather({}, {}, None)[key]
    assert [(o.text, o.source) for o in defaults] == ([] if setting.many else [(setting.default, "default")])
    together = gather({key: [three]} | TOGETHER.get(key, {}), {}, None)
    assert getattr(load(together), field) == meaning


def test_without_anything_a_node_stays_on_this_machine() -> None:
    """By default a node listens on loopback only and keeps records for 24 hours."""
    config = load_from()
    assert (config.http, config.peer, config.redis) == (("127.0.0.1", 8080), ("127.0.0.1", 0), None)
    assert (config.lan, config.target, config.ntfy_upstream) == (False, (), "")
    assert config.ttl_ms == 24 * 3600 * 1000


def test_a_number_of_connections_also_limits_the_requests() -> None:
    auto, given = load_from(), load_from({"connections_max": ["600"]})
    assert (auto.connections_max, auto.requests_max) == (14_000, 512)
    assert (given.connections_max, given.requests_max) == (600, 600)


def test_the_repr_of_a_config_has_no_secret() -> None:
    flags = {"ntfy_upstream_token": ["tk_hunter2"]} | TOGETHER["ntfy_upstream_token"]
    assert "hunter2" not in repr(load_from(flags))


@pytest.mark.parametrize(
    ("text", "origin"),
    [
        ("HTTP://[::A]:80", "http://[::a]"),
        ("Capacitor://localhost", "capacitor://localhost"),
        ("app://localhost:80", "app://localhost:80"),
        ("safari-web-extension://3F2A-B1", "safari-web-extension://3F2A-B1"),
    ],
)
def test_an_origin_is_written_as_its_browser_sends_it(text, origin):
    assert load_from({"http_origin": [text]}).http_origin == {origin}


def test_the_public_url_is_an_allowed_host_and_origin() -> None:
    config = load_from({"public_url": ["https://A.example:8443/"], "http_host": ["b"]})
    assert (config.http_host, config.http_origin) == ({"a.example", "b"}, {"https://a.example:8443"})


def test_lan_opens_default_hosts_and_leaves_given_ones() -> None:
    """--lan changes only hosts that the user has not set."""
    lan: dict[str, Sequence[str]] = {"lan": ["true"]}
    opened = load_from(lan)
    assert (opened.http, opened.peer) == (("::", 8080), ("::", 0))
    ports = load_from(lan | {"http": ["9000"], "peer": [":9001"]})
    assert (ports.http, ports.peer) == (("::", 9000), ("::", 9001))
    fixed = load_from(lan | {"http": ["127.0.0.1:9000"], "peer": ["10.0.0.1:9001"]})
    assert (fixed.http, fixed.peer) == (("127.0.0.1", 9000), ("10.0.0.1", 9001))
    unlimited = replace(opened, http_lan_refusal="", peer_lan_refusal="")
    assert unlimited == replace(load_from(), lan=True, http=opened.http, peer=opened.peer)
    assert fixed.http_lan_refusal == fixed.peer_lan_refusal == ""


def test_a_port_that_lan_has_opened_names_the_way_out_as_the_user_writes_settings() -> None:
    def ways_out(config):
        return [
            each.rpartition("address: ")[2] for each in (config.http_lan_refusal, config.peer_lan_refusal)
        ]

    by_flags = load_from({"lan": ["true"], "open": ["true"]})
    assert ways_out(by_flags) == ["--http '[::]:8080'", "--peer '[::]:7946'"]
    mixed = load(gather({}, {"DAYFLY_HTTP": "81"}, write(Path("f.toml"), "lan = true")))
    assert ways_out(mixed) == ["DAYFLY_HTTP=[::]:81", 'peer = "[::]:7946" in dayfly.toml']
    assert ways_out(load_from({"lan": ["true"], "key_file": ["cluster.key"]})) == ["", ""]
    assert ways_out(load_from()) == ["", ""]


@pytest.mark.parametrize("text", ["8081", ":8081"])
def test_a_bare_port_keeps_the_usual_host(text: str) -> None:
    """As in the original broadcaster, a port alone is enough."""
    assert load_from({"http": [text]}).http == ("127.0.0.1", 8081)


def test_a_setting_that_can_be_given_often_takes_all_of_one_source() -> None:
    """A repeated flag replaces the whole list from the environment. Lists are never merged."""
    assert load_from({"join": ["a:1", "b:2"]}, {"DAYFLY_JOIN": "c:3"}).join == ("a:1", "b:2")
    assert load_from(environment={"DAYFLY_JOIN": " a:1, b:2,"}).join == ("a:1", "b:2")
    assert load_from(environment={"DAYFLY_JOIN": ""}).join == ()
    assert load_from(file=write(Path("f.toml"), 'join = ["a:1", "b:2"]')).join == ("a:1", "b:2")
    assert load_from(file=write(Path("f.toml"), 'join = "a:1"')).join == ("a:1",)
    assert load_from(file=write(Path("f.toml"), "join = []")).join == ()


def test_a_file_may_use_tomls_own_types() -> None:
    """Numbers and booleans may be written without quotes."""
    config = load_from(
        file=write(Path("f.toml"), "ttl = 3600\nlan = true\nrecords_max = 5\nsync_interval = 2.5")
    )
    assert (config.ttl_ms, config.lan, config.records_max, config.sync_interval_s) == (
        3_600_000,
        True,
        5,
        2.5,
    )


def test_the_file_of_the_working_directory_comes_before_the_users() -> None:
    """The node reads one file: the one in the working directory, or else the one in the home folder."""
    home = write(Path("home/.config/dayfly/dayfly.toml"), 'name = "far"\nttl = "1h"')
    assert load_from().name == "far"
    near = write(Path("dayfly.toml"), 'name = "near"')
    config = load_from()
    assert (config.name, config.ttl_ms) == ("near", 24 * 3600 * 1000)
    assert load_from(file=home).name == "far"
    assert gather({}, {}, None)["name"][0].source == str(near)


def test_the_systems_config_folder_comes_after_dot_config(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(Path("elsewhere").absolute()))
    write(Path("elsewhere/dayfly/dayfly.toml"), 'name = "system"')
    assert load_from().name == "system"
    write(Path("home/.config/dayfly/dayfly.toml"), 'name = "dotfile"')
    assert load_from().name == "dotfile"


def test_a_user_without_a_home_folder_can_start_a_node(monkeypatch: pytest.MonkeyPatch) -> None:
    """A user id without a home folder is common in containers.

    The node still starts. Only a path that begins with `~` is refused.
    """
    monkeypatch.setenv("HOME", "~")  # Python returns "~" when there is neither HOME nor a passwd entry
    assert load_from().name == ""
    assert "'~' has no home folder" in refusal({"data_dir": ["~/dayfly"]})
    assert "'~' has no home folder" in refusal({"read_token": ["file:~/token"]})
    monkeypatch.setenv("HOME", f"/{'x' * 300}")  # like a home folder that this user may not read
    assert load_from().name == ""


@pytest.mark.parametrize("text", ["off", "none", "false", ""])
def test_multicast_can_be_switched_off(text: str) -> None:
    """Without a multicast group the node sends no beacons, the messages by which nodes find each other."""
    assert load_from({"multicast": [text]}).multicast is None


# --- refused values -------------------------------------------------------------------------------------

BAD: list[tuple[str, str, str]] = [
    ("http", "localhost", "host:port"),
    ("http", "", "has no host"),
    ("http", "127.0.0.1:", "host:port"),
    ("http", "127.0.0.1:65536", "0 to 65535"),
    ("http", "65536", "0 to 65535"),
    ("http", ":http", "0 to 65535"),
    ("http", "127.0.0.1:-1", "0 to 65535"),
    ("http", "::1:8080", "[address]:port"),
    ("http", "[::1", "[address]:port"),
    ("peer", "9000", "host:port"),
    ("peer", ":99999", "0 to 65535"),
    ("peer", ":" + "9" * 5000, "0 to 65535"),
    ("join", "node", "host:port"),
    ("join", "node:0", "peer port"),
    ("cluster", "", "the name is empty"),
    ("cluster", "a\nb", "at most 64 bytes"),
    ("cluster", "é" * 33, "at most 64 bytes"),
    ("name", "\x1b[31m", "at most 64 bytes"),
    ("name", "a" * 65, "at most 64 bytes"),
    ("name", "\udc80", "at most 64 bytes"),
    ("redis-ttl", "9s", "whole seconds from 10s on"),
    ("redis-ttl", "10.5s", "whole seconds from 10s on"),
    ("redis-ttl", "90000s", "longer than --ttl; use at most 1d"),
    ("ttl", "999ms", "use 1s to 7d"),
    ("ttl", "0", "use 1s to 7d"),
    ("ttl", f"{TTL_MS_MAX + 1}ms", "use 1s to 7d"),
    ("ttl", "-1s", "60s, 30m or 24h"),
    ("ttl", "", "60s, 30m or 24h"),
    ("ttl", "h", "60s, 30m or 24h"),
    ("ttl", "1 x", "60s, 30m or 24h"),
    ("ttl", "1M", "60s, 30m or 24h"),
    ("ttl", "1h30", "60s, 30m or 24h"),
    ("ttl", "inf", "60s, 30m or 24h"),
    ("ttl", "nan", "60s, 30m or 24h"),
    ("ttl", "\u0661h", "60s, 30m or 24h"),
    ("ttl", "31d", "1s to 7d"),
    ("sync-interval", "999ms", "use at least 1s"),
    ("sync-interval", "soon", "60s, 30m or 24h"),
    ("mesh-max", "3", "from 4 to 100"),
    ("mesh-max", "101", "from 4 to 100"),
    ("mesh-max", "many", "from 4 to 100"),
    ("lan", "maybe", "use true or false"),
    ("trusted-proxy", "localhost", "for example 127.0.0.1"),
    ("trusted-proxy", "127.0.0.1:443", "without a port"),
    ("trusted-proxy", "0.0.0.0/0", "from which the proxy connects"),
    ("trusted-proxy", "10.0.0.5/8", "10.0.0.5 for one address, or 10.0.0.0/8"),
    ("multicast", "239.255.77.77", "host:port"),
    ("multicast", "127.0.0.1:7946", "224.0.0.0 to 239.255.255.255"),
    ("multicast", "223.255.255.255:1", "224.0.0.0 to 239.255.255.255"),
    ("public-url", "https://a.example/dayfly", "a host name or port of its own"),
    ("public-url", "a.example", "https://dayfly.example"),
    ("public-url", "http://a:70000", "https://dayfly.example"),
    ("public-url", "http://[::]:80", "not an address that a client can connect to"),
    ("multicast", "240.0.0.0:1", "224.0.0.0 to 239.255.255.255"),
    ("multicast", "239.255.77:7946", "write an IPv4 address"),
    ("multicast", "239.256.0.0:7946", "write an IPv4 address"),
    ("multicast", "group:7946", "write an IPv4 address"),
    ("multicast", "239.255.77.77:0", "a port other than 0"),
    ("http-host", "", "without a port"),
    ("http-origin", "page.example", "https://page.example"),
    ("http-origin", "https://page.example/page", "https://page.example"),
    ("http-origin", "*", "https://page.example"),
    ("http-origin", "null", "capacitor://localhost"),
    ("http-origin", "file://host", "capacitor://localhost"),
    ("http-origin", "ws://page.example", "https://page.example"),
    ("http-origin", "WSS://page.example", "https://page.example"),
    ("http-host", "node.example:8080", "without a port"),
    ("http-host", "http://node.example", "without a port"),
    ("http-host", "node example", "without a port"),
    ("http-host", "no\tde", "without a port"),
    ("http-cert", "a\0", "is not a path"),
    ("data-dir", "~nosuchuser/x", "'~nosuchuser' has no home folder"),
    ("auth-user", "a:b", "without a colon"),
    ("auth-user", "a\n", "without a colon"),
    ("post-rate", "0", "at least 1"),
    ("post-rate", "many", "at least 1"),
    ("records-max", "0", "at least 1"),
    ("records-max", "-1", "at least 1"),
    ("records-max", "1e6", "at least 1"),
    ("records-max", "9" * 13, "at least 1"),
    ("bytes-max", "1048575", "1MiB"),
    ("bytes-max", "1023KiB", "1MiB"),
    ("bytes-max", "512 megs", "512MiB"),
    ("bytes-max", "MiB", "512MiB"),
    ("bytes-max", "-1GiB", "512MiB"),
    ("bytes-max", "1,5GiB", "512MiB"),
    ("validator", "sha1", "md5, hmac-sha256, ed25519"),
    ("validator", "MD5", "md5, hmac-sha256, ed25519"),
    ("validator", "ed25519", "needs a --validator-key-file"),
    ("unsigned", "ops/", "only for --validator ed25519"),
    ("unsigned", "news/sport/", "not one segment"),
    ("unsigned", ".later/", "not one segment"),
    ("validator-key-file", "a\0b", "is not a path"),
    ("log-format", "xml", "auto, text, json"),
    ("log-level", "INFO", "debug, info, warning, error"),
    ("log-level", "", "debug, info, warning, error"),
]


@pytest.mark.parametrize(("name", "text", "fix"), BAD)
def test_a_bad_value_is_refused_with_setting_origin_and_the_right_form(
    name: str, text: str, fix: str
) -> None:
    """The error for a wrong setting names the setting, where its value came from, and what is allowed."""
    key = name.replace("-", "_")
    message = refusal({key: [text]})
    assert message.startswith(f"--{name}: ")
    assert fix in message
    assert message.isprintable()
    if text.strip():
        env = f"DAYFLY_{key.upper()}"
        assert refusal(environment={env: text}) == message.replace(f"--{name}: ", f"{env}: ", 1)


@pytest.mark.parametrize(("name", "text", "fix"), [row for row in BAD if row[1].isprintable() and row[1]])
def test_a_refusal_shows_the_value(name: str, text: str, fix: str) -> None:
    """The error for a wrong setting shows the value, so that the user can find where it came from."""
    message = refusal({name.replace("-", "_"): [text]})
    assert text[:40] in message
    assert len(message) < 250


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("tll = '1h'", "there is no setting 'tll'; use one of http, peer"),
        ("[node]\nname = 'a'", "there is no setting 'node'"),
        ("sync-interval = '2s'", "there is no setting 'sync-interval'"),
        ("name = ", "f.toml: "),
        ("name = ['a', 'b']", "name in f.toml: write one value, not a list"),
        ("name = []", "name in f.toml: write one value, not a list"),
        ("name = {a = 1}", "name in f.toml: the value is not a text"),
        ("join = [['a:1']]", "join in f.toml: the value is not a text"),
        ("ttl = 2020-01-01", "ttl in f.toml: "),
        ("ttl = '9d'", "ttl in f.toml: '9d' is not allowed; use 1s to 7d"),
        ("lan = 2", "lan in f.toml: '2' is not allowed"),
        ("ttl = -5", "ttl in f.toml: '-5' is not a duration"),
    ],
)
def test_a_bad_file_is_refused_by_its_name(text: str, complaint: str) -> None:
    """A misspelt setting in a file is an error. It is never ignored."""
    assert complaint in refusal(file=write(Path("f.toml"), text))


def test_a_file_that_cannot_be_read_is_refused_by_its_name(tmp_path: Path) -> None:
    """A settings file named by the user must exist, be a file, and contain text."""
    assert refusal(file=Path("none.toml")) == "none.toml: there is no such file"
    assert "not a regular file" in refusal(file=tmp_path)
    assert refusal(file=Path("x" * 300)).startswith("xxx")
    assert refusal(file=Path("/proc/self/mem")) == "/proc/self/mem: Input/output error"
    binary = tmp_path / "f.toml"
    binary.write_bytes(b"name = '\x81'")
    assert refusal(file=binary).startswith(f"{binary}: ")


def test_a_found_file_that_cannot_be_used_is_refused_too() -> None:
    """If the `dayfly.toml` that the node finds by itself is broken, the node reports it."""
    write(Path("dayfly.toml"), "nonsense")
    assert refusal().startswith("dayfly.toml: ")


# --- secrets --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("text", ["hunter2\nx", "hunter2\x7f", "hünter2", "hunter2" * 200])
def test_a_bad_secret_is_refused_without_showing_it(text: str) -> None:
    """The error for a wrong secret names the setting but does not print the secret."""
    message = refusal({"write_token": [text]})
    assert message.startswith("--write-token: a password or token must have 1 to 1024 printable")
    assert "nter2" not in message


def test_an_empty_secret_is_refused() -> None:
    """`--write-token "$TOKEN"` with an empty TOKEN must not start a node that anybody can post to."""
    assert "the value is empty" in refusal({"write_token": [""]})
    assert "AUTH_PASSWORD: the value is empty" in refusal(environment={"AUTH_PASSWORD": "", "AUTH_USER": "a"})


@pytest.mark.parametrize("key", [s.key for s in SETTINGS if s.secret])
def test_every_empty_secret_is_refused_from_every_source(key: str) -> None:
    assert "the value is empty" in refusal({key: [""]})
    assert "the value is empty" in refusal(environment={f"DAYFLY_{key.upper()}": ""})
    for value in ('""', "''", '[""]', '""  # default'):
        said = refusal(file=write(Path("f.toml"), f"{key} = {value}"))
        assert f"{key} in f.toml: the value is empty" in said


def test_what_earlier_releases_printed_for_unset_secrets_still_loads() -> None:
    printed = (
        'key = ""                                         # default\n'
        'auth_password = ""                               # default\n'
        'write_token = ""                                 # default\n'
        'read_token = ""                                  # dayfly.toml\n'
    )
    assert load_from(file=write(Path("f.toml"), printed)) == load_from()


@pytest.mark.parametrize("key", [s.key for s in SETTINGS if s.parse is values.path])
def test_an_empty_path_is_refused(key: str) -> None:
    """`--key-file "$KEY_FILE"` with an empty variable must not start an unencrypted node.

    In the same way, an empty `--data-dir` must not start a node that saves nothing.
    """
    assert "the value is empty" in refusal({key: [""]})
    assert "the value is empty" in refusal(environment={f"DAYFLY_{key.upper()}": ""})
    assert getattr(load_from(file=write(Path("f.toml"), f"{key} = ''")), key) is None


def test_a_key_of_spaces_is_refused() -> None:
    """A cluster key of spaces is an error.

    It usually comes from an unset variable between quotes, and the node would be open to all peers.
    """
    assert "no key found" in refusal(environment={"DAYFLY_KEY": " "})


def test_a_secret_is_read_from_the_first_line_of_a_file() -> None:
    """A secret can be read from the first line of a file. A missing or empty file is an error."""
    write(Path("t"), "s3cret\n")
    digest = sha256(b"s3cret").digest()
    assert load_from({"read_token": ["file:t"]}).read_token == digest
    assert "none: there is no such file" in refusal({"read_token": ["file:none"]})
    write(Path("t"), "")
    assert "password or token" in refusal({"read_token": ["file:t"]})


@pytest.mark.parametrize("mode", [0o604, 0o620, 0o602])
def test_a_secrets_file_that_others_could_use_is_refused(mode: int) -> None:
    """A file with a secret must not be readable or writable for other users."""
    write(Path("t"), "s3cret\n").chmod(mode)
    fix = f"other users can open t (mode {mode:04o}); type: chmod 600 t"
    assert fix in refusal({"write_token": ["file:t"]})
    with pytest.raises(BadOption, match=re.escape(fix)):
        NodeAddress("", "", "file:t", None).credentials()


@pytest.mark.parametrize("value", ['{ a = "hunter2" }', '[["hunter2"]]', '["hunter2", "hunter2"]'])
def test_a_secret_of_another_kind_in_the_file_is_not_shown(value: str) -> None:
    """If a secret has the wrong type, the error does not print it."""
    message = refusal(file=write(Path("f.toml"), f"write_token = {value}"))
    assert message.startswith("write_token in f.toml: ")
    assert "hunter2" not in message


def test_the_originals_names_are_accepted_and_ours_win() -> None:
    """The original broadcaster reads AUTH_USER and AUTH_PASSWORD. Our own names win over them."""
    originals = {"AUTH_USER": "ann", "AUTH_PASSWORD": "a"}
    config = load_from(environment=originals)
    assert (config.auth_user, config.auth_password) == ("ann", sha256(b"a").digest())
    assert load_from(environment=originals | {"DAYFLY_AUTH_USER": "bob"}).auth_user == "bob"


@pytest.mark.parametrize(
    ("one", "other"),
    [("http_key", "http_cert"), ("auth_user", "auth_password"), ("auth_password", "auth_user")],
)
def test_half_of_a_pair_is_refused(one: str, other: str) -> None:
    """Some settings are valid only in pairs, such as a user name and its password."""
    expected = f"--{one.replace('_', '-')}: also set --{other.replace('_', '-')}"
    assert expected in refusal({one: ["x"]})


# --- limits ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("key", "text"),
    [("ttl", "1s"), ("ttl", "7d"), ("sync_interval", "1s"), ("bytes_max", "1MiB"), ("records_max", "1")],
)
def test_the_limits_themselves_are_allowed(key: str, text: str) -> None:
    """The smallest and largest allowed values of a setting are accepted."""
    load_from({key: [text]})
