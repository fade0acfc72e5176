"""With `signing_key_file`, a client signs all that the commands sign."""

import io
import pickle
from hashlib import sha256

import pytest

from dayfly import AsyncClient, BadOption, Client, NodeRefused, run_node
from node.settings.signing_keys import new_keys

TOKEN = "tk_" + "a" * 40
OPTIONS = {"attributes": {"title": "Tür", "priority": "high", "tags": "a, b"}, "ttl": "10m"}


def write_key(path, *keys):
    path.touch(0o600)
    path.write_text("\n".join(key.line for key in keys))
    return path


@pytest.fixture(scope="module")
def keys(tmp_path_factory):
    folder = tmp_path_factory.mktemp("keys")
    (alerts, alerts_public), (news, news_public) = new_keys("alerts"), new_keys("news")
    write_key(folder / "alerts", alerts)
    write_key(folder / "news", news)
    write_key(folder / "publishers", alerts_public, news_public)
    return folder


@pytest.fixture(scope="module")
def url(keys):
    with run_node(validator="ed25519", validator_key_file=keys / "publishers") as node:
        yield node.url


@pytest.fixture
def client(url, keys):
    with Client(url, signing_key_file=keys / "alerts") as made:
        yield made


@pytest.mark.parametrize("options", [{}, OPTIONS])
@pytest.mark.parametrize("raw", ["öpen", "öpen".encode(), memoryview("öpen".encode("utf-16"))])
def test_a_post_and_its_retraction(client, raw, options):
    id = client.post(raw, **options).id
    assert id.startswith("alerts/")
    assert client.get(id).raw == "öpen"
    client.retract(id)
    assert client.get(id) is None


@pytest.mark.parametrize("prefix", ["", "alerts/many/"])
def test_batches(client, prefix):
    receipts = client.post_many([str(number) for number in range(150)], prefix=prefix, **OPTIONS)
    assert [(each.result, each.id.startswith(prefix or "alerts/")) for each in receipts] == [
        ("stored", True)
    ] * 150


def test_values_and_files(client):
    for text in ("1", "2"):
        client.set("alerts/level", text)
    assert client.newest("alerts/level").raw == "2"
    client.retract_series("alerts/level")
    assert client.newest("alerts/level") is None
    assert client.send(io.BytesIO(b"tea"), name="tea.txt").id == "alerts/tea.txt"


def test_what_a_call_gives_wins(client, keys):
    assert client.set("news/level", "1", key_file=keys / "news").result == "stored"
    assert client.send(io.BytesIO(b"tea"), name="a", key_file=keys / "news").id == "news/a"
    with pytest.raises(NodeRefused, match="bad-signature"):
        client.post("x", id="alerts/x", signature="0" * 128)
    with pytest.raises(NodeRefused, match="bad-signature"):
        client.retract("alerts/x", signature="0" * 128)


def test_a_wrong_id_or_key_file_is_named(client, url, keys):
    for call in (
        lambda: client.post("x", id="news/x"),
        lambda: client.post_many(["x"], ids=["news/x"]),
        lambda: client.retract("news/x"),
    ):
        with pytest.raises(BadOption, match="must begin with 'alerts/', unlike 'news/x'"):
            call()
    with pytest.raises(BadOption, match="absent"):
        Client(url, signing_key_file=keys / "absent").post("x")


def test_a_pickle_signs_but_has_no_key(client, keys):
    client.post("x")
    pickled = pickle.dumps(client)
    assert (keys / "alerts").read_bytes()[-20:] not in pickled
    assert pickle.loads(pickled).post("x").result == "stored"  # noqa: S301 - our own bytes


async def test_the_async_client(url, keys):
    async with AsyncClient(url, signing_key_file=str(keys / "news")) as client:
        assert (await client.post("x")).id.startswith("news/")
        assert (await client.send(io.BytesIO(b"tea"), name="b")).id == "news/b"


def test_a_shared_secret_signs_and_a_plan_is_cancelled(tmp_path):
    secret, wrong = (write_key(tmp_path / name, *new_keys(None)) for name in ("secret", "wrong"))
    with run_node(validator="hmac-sha256", validator_key_file=secret) as node:
        with pytest.raises(NodeRefused, match="bad-signature"):
            Client(node.url, signing_key_file=wrong).post("x")
        client = Client(node.url, signing_key_file=secret)
        client.set("level", "1")
        client.schedule("2", name="level", delay="1h")
        client.retract_series("level")
        assert [*client.series()] == []


def test_a_new_id_gets_the_prefix_of_a_limited_token(keys, tmp_path):
    tokens = tmp_path / "tokens"
    tokens.write_text(f"v1 door sha256:{sha256(TOKEN.encode()).hexdigest()} post=alerts/door/")
    settings = {"validator": "ed25519", "validator_key_file": keys / "publishers", "tokens_file": tokens}
    with run_node(private=True, **settings) as node:
        for post in (lambda client: client.post("x"), lambda client: client.post_many(["x"])[0]):
            client = Client(node.url, token=TOKEN, signing_key_file=keys / "alerts")
            assert post(client).id.startswith("alerts/door/")
