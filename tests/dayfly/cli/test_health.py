"""`dayfly health` finds the node by the settings of `dayfly up`, and its exit code says how the node is."""

from pathlib import Path

import pytest

from tests.api.nodes import lone_node
from tests.certificates import make_certificate
from tests.dayfly.commands import Result, answering, dayfly


def told(result: Result) -> tuple[int, str, str]:
    """Return the exit code and everything that the command printed."""
    return result.code, result.out, result.err


@pytest.mark.heavy
def test_health_reads_the_settings_of_the_node(tmp_path: Path) -> None:
    """The address can come from a flag, the environment or a settings file, as for `dayfly up`."""
    with lone_node() as node:
        (tmp_path / "dayfly.toml").write_text(f'http = ":{node.port}"\nlan = true\n')
        assert told(dayfly("health", "--http", str(node.port), "--no-multicast", "--lan")) == (0, "ok\n", "")
        assert told(dayfly("health", DAYFLY_HTTP=f"0.0.0.0:{node.port}")) == (0, "ok\n", "")
        assert told(dayfly("health", cwd=tmp_path)) == (0, "ok\n", "")
        node.wait_ready()
        config = str(tmp_path / "dayfly.toml")
        assert told(dayfly("health", "--ready", "--config", config)) == (0, "ready\n", "")


@pytest.mark.heavy
def test_health_works_with_https(tmp_path: Path) -> None:
    """The certificate is not checked, because it is for the name that clients use."""
    certificate, key = make_certificate(tmp_path)
    files = ("--http-cert", str(certificate), "--http-key", str(key))
    with lone_node(*files, tls=True) as node:
        assert told(dayfly("health", "--http", str(node.port), *files)) == (0, "ok\n", "")
        forgotten = dayfly("health", "--http", str(node.port))
        assert forgotten.code == 1
        assert "https://" in forgotten.err


def test_a_node_that_is_not_ready_is_told_from_one_that_does_not_answer() -> None:
    """Exit code 1 means that the node is not ready, 2 that a setting is wrong, and 3 that nobody answers."""
    with answering(b"HTTP/1.1 503 \r\n\r\ncatching up\n") as url:
        address = url.removeprefix("http://")
        not_ready = dayfly("health", "--ready", "--http", address)
    assert told(not_ready) == (1, "", f"dayfly: {address} answers: catching up\n")
    nobody = dayfly("health", "--http", "127.0.0.1:1")
    assert told(nobody) == (3, "", "dayfly: no node answers at 127.0.0.1:1 (Connection refused)\n")


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        (("--http", "127.0.0.1:0"), "--http: port 0 means any free port"),
        (("--http", "here"), "--http: 'here' has no port"),
        (("--colour",), "No such option '--colour'"),
        (("now",), "unexpected extra argument (now)"),
    ],
)
def test_health_explains_wrong_usage(arguments: tuple[str, ...], complaint: str) -> None:
    """The quick way to the answer leaves no mistake without its usual explanation."""
    result = dayfly("health", *arguments)
    assert (result.code, result.out) == (2, "")
    assert complaint in result.err
