"""The setting `--target`, and the variables of the old broadcaster."""

from pathlib import Path

import pytest

from node.settings.config import Config, load
from node.settings.sources import ConfigError, gather
from tests.dayfly.commands import dayfly


def config(*targets: str, **environment: str) -> Config:
    """Return the settings for these targets and variables."""
    return load(gather({"target": targets}, environment, None))


def test_names_differ_and_hold_no_secret(tmp_path: Path) -> None:
    """A URL can also come from a file."""
    (tmp_path / "url").touch(0o600)
    (tmp_path / "url").write_text("tus+https://a:1/SECRET\n")
    found = config("http://u:SECRET@a:1/?SECRET", f"file:{tmp_path}/url", "s3://b/c?region=x")
    assert [target.name for target in found.target] == ["a:1", "a:1 #2", "s3://b/c"]
    assert "SECRET" not in repr(found)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "ftp://SECRET",
        "http://u:SECRET",
        "http://a/ SECRET",
        "s3://k:SECRET@b",
        "s3://b?key=SECRET",
        "gs://b?endpoint=SECRET",
    ],
)
def test_a_wrong_url_is_refused_but_not_shown(text: str) -> None:
    """The error says what to write."""
    with pytest.raises(ConfigError, match=r"--target: .* write") as caught:
        config(text)
    assert "SECRET" not in str(caught.value)


def test_a_url_with_a_password_is_a_secret(tmp_path: Path) -> None:
    """It is not printed, and other users must not be able to read its settings file."""
    shown = dayfly("up", "--print-config", DAYFLY_TARGET="http://u:p@a,http://a?t,s3://b?region=x").out
    assert '# target = ["***", "***", "s3://b?region=x"]' in shown
    (file := tmp_path / "dayfly.toml").write_text('target = ["http://a", "http://u:p@a"]')
    file.chmod(0o644)
    with pytest.raises(ConfigError, match="other users"):
        gather({}, {}, file)


def test_the_old_variables_work() -> None:
    """A port leaves the host as it is, and flags win."""
    old = config(BROADCASTER_HTTP_PORT="7000", BROADCASTER_HOST_LIST="a:1; b:2;", READER_BUFFER_SIZE="x")
    assert old.http == ("127.0.0.1", 7000)
    assert [target.url.geturl() for target in old.target] == ["http://a:1/upload", "http://b:2/upload"]
    assert config(READER_HTTP_PORT="7001", DAYFLY_HTTP="[::]:8080").http == ("::", 7001)
    assert load(gather({"http": ["1"]}, {"READER_HTTP_PORT": "2"}, None)).http[1] == 1
    assert config("http://c", BROADCASTER_HOST_LIST="a:1").target[0].name == "c"


@pytest.mark.parametrize(
    ("name", "value"),
    [("READER_HTTP_PORT", "x"), *(("BROADCASTER_HOST_LIST", v) for v in ("a:x", "http://a:1", "a:1;" * 17))],
)
def test_a_wrong_old_variable_is_named(name: str, value: str) -> None:
    """The old program used a default instead, and sent files to the wrong place."""
    with pytest.raises(ConfigError, match=f"^{name}: "):
        config(**{name: value})
