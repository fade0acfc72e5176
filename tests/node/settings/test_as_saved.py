"""Settings, keys, tokens and certificates as people type them and editors save them."""

import base64
from hashlib import sha256
from pathlib import Path

import pytest

from api import Credentials, server_context
from cluster.keys.cluster_key import ClusterKey
from dayfly.client.request import NodeAddress
from node.settings.config import load
from node.settings.key_files import read_cluster_key_file
from node.settings.signing_keys import new_keys, read_keys
from node.settings.sources import ConfigError, gather
from tests.certificates import make_certificate

TEXTS = Path(__file__).parents[2] / "dayfly" / "cli" / "texts"
ENCODINGS = ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-16-le", "utf-32", "cp1252"]


@pytest.fixture
def save(tmp_path):
    def save(text, encoding="utf-8"):
        (file := tmp_path / "saved").write_bytes(text.encode(encoding))
        file.chmod(0o600)
        return file

    return save


def settings(file, **flags):
    return load(gather({key: [text] for key, text in flags.items()}, {}, file))


@pytest.mark.parametrize("name", ["mark.toml", "utf16.toml"])
def test_a_settings_file_from_windows(name):
    assert settings(TEXTS / name).ttl_ms == 3_600_000


@pytest.mark.parametrize("end", ["\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_settings_as_editors_save_them(save, encoding, end):
    assert settings(save(f'# Büro{end}name = "Küche\u00a01"{end}', encoding)).name == "Küche\u00a01"


def test_only_a_comment_may_be_in_a_code_page(save):
    assert settings(save('# pełny\nname = "a"', "cp1250")).name == "a"
    for encoding in ("cp1250", "utf-16-le", "utf-32"):
        with pytest.raises(ConfigError, match="as UTF-8"):
            settings(save('name = "pełny"', encoding))


@pytest.mark.parametrize("encoding", ENCODINGS)
@pytest.mark.parametrize("line", ["abc123 \n", "\tabc123\r\nsecond line", "abc123"])
def test_node_and_client_read_the_same_token(save, line, encoding):
    given = f"file:{save(line, encoding)}"
    assert settings(Path(TEXTS / "mark.toml"), write_token=given).write_token == sha256(b"abc123").digest()
    assert NodeAddress("", token=given).credentials() == {"authorization": "Bearer abc123"}


@pytest.mark.parametrize("typed", [b"ann:secret", b"ann:secret "])
def test_a_password_fits_with_and_without_its_spaces(save, typed):
    config = settings(save('auth_user = "ann"\nauth_password = "secret "'))
    assert Credentials("ann", config.auth_password, None, None).right_of(b"Basic " + base64.b64encode(typed))


@pytest.mark.parametrize(
    ("comment", "encoding"), [*(("Küche", e) for e in ENCODINGS), ("Кухня", "cp1251"), ("台所", "shift_jis")]
)
def test_a_key_file_may_have_any_comment(save, comment, encoding):
    key, (signing,) = ClusterKey(b"1" * 32), new_keys(None)
    assert read_cluster_key_file(save(f"{key.line}\r\n# {comment}\r\n", encoding)) == (key,)
    assert read_keys(save(f"# {comment}\r\n{signing.line} \r\n", encoding), signing.kind) == [signing]


def test_commas_separate_values_everywhere(save):
    text = 'http_host = "nas.local,nas.lan"\njoin = ["a:7946, b:7946", "[::1]:1"]\n'
    config = settings(
        save(text), http_origin="http://a,https://b", target="http://a/x,y,http://b/?to=c,http://d"
    )
    assert config.http_host == {"nas.local", "nas.lan"}
    assert config.join == ("a:7946", "b:7946", "[::1]:1")
    assert config.http_origin == {"http://a", "https://b"}
    assert [each.url.geturl() for each in config.target] == ["http://a/x,y", "http://b/?to=c,http://d"]


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("ttl = 1h", 'line 1: the value needs straight quotes; write ttl = "1h"'),
        ("\nhttp = 0.0.0.0:80 # all\n", 'line 2: the value needs straight quotes; write http = "0.0.0.0:80"'),
        ("name = “Küche”\n", 'straight quotes; write name = "..."'),
        ("join = [a:1, b:2]", 'write join = ["...", "..."]'),
        ("write_token = hunter2", 'write write_token = "..."'),
        ('data_dir = "C:\\Users"', "use 'single quotes'"),
        ('ttl =\u00a0"1h"', "line 1 has the invisible character U+00A0"),
        ("ttl: 1h", 'write name = "value"'),
        ('join = "a:1"\njoin = "b:2"\n', "join is set twice; keep one line, with a list"),
        ('HTTP-Host = "a"', "write http_host"),
        ('join = "a:1 b:2"', "separate several with commas"),
        ('http_host = "a;b"', "is not a host name"),
        ("records_max = 0x" + "f" * 5000, "too large"),
        (f'http = "{"x" * 9999}"', "has no port"),
    ],
    ids=range(14),
)
def test_a_mistake_in_the_file_is_explained(save, text, advice):
    with pytest.raises(ConfigError) as caught:
        settings(save(text))
    said = str(caught.value)
    assert advice in said, said
    assert "hunter2" not in said, said
    assert len(said) < 300, said


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_certificates_from_windows(save, tmp_path, encoding):
    certificate, key = make_certificate(tmp_path)
    file = save(certificate.read_text().replace("\n", "\r\n"), encoding)
    assert NodeAddress("https://localhost", ca=file).connection()._context.cert_store_stats()["x509"] == 1
    if encoding == "utf-16":
        with pytest.raises(ValueError, match="save it as UTF-8"):
            server_context(file, key)
    else:
        server_context(file, key)
