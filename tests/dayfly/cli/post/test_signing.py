"""Records signed with keys: who may post them, and what the errors say."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from dayfly.client import Client, NodeRefused
from node.settings.key_files import KeyFileError
from node.settings.signing_keys import new_keys, read_signature
from tests.api.nodes import lone_node
from tests.dayfly.commands import dayfly
from tests.processes import NodeProcess, cluster

ED25519, HMAC = ("--validator", "ed25519", "--validator-key-file"), ("--validator", "hmac-sha256")


def private(path: Path, text: str) -> Path:
    """Write a file that only its owner can read."""
    path.touch(0o600)
    path.write_text(text)
    return path


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Make a directory with the keys of two publishers, a list with the first one, and two shared secrets."""
    at = tmp_path_factory.mktemp("keys")
    made = [dayfly("keygen", "--publisher", "alerts"), dayfly("keygen", "--hmac")]
    assert [(m.code, m.err) for m in made] == [(0, ""), (0, "")]
    private(at / "alerts", made[0].out)
    private(at / "one", made[1].out)
    (at / "publishers").write_text(made[0].out.split()[6] + "\n")
    private(at / "two", new_keys(None)[0].line)
    for name, key in zip(("news", "news-public"), new_keys("news"), strict=True):
        private(at / name, key.line)
    return at


@pytest.fixture(scope="module")
def signed_only(keys: Path) -> Iterator[NodeProcess]:
    """Start a node that accepts only records signed by the publisher `alerts`."""
    with lone_node(*ED25519, str(keys / "publishers")) as node:
        yield node


@pytest.mark.heavy
def test_what_a_listed_publisher_signs_is_taken(signed_only: NodeProcess, keys: Path) -> None:
    """A node accepts records that are signed by a publisher on its list."""
    post = ("post", "--sign", str(keys / "alerts"), "--node", signed_only.url)
    results = [dayfly(*post, "open"), *[dayfly(*post, "--id", "alerts/door", "öpen") for _ in range(2)]]
    assert [(r.code, r.lines[0]["result"]) for r in results] == [(0, "stored"), (0, "stored"), (0, "exists")]
    assert results[0].lines[0]["id"].startswith("alerts/")


@pytest.mark.heavy
def test_a_publisher_sets_and_retracts_values_but_cannot_plan(signed_only: NodeProcess, keys: Path) -> None:
    client, sign = Client(signed_only.url), ("--sign", str(keys / "alerts"), "--node", signed_only.url)
    client.set("alerts/level", "1", key_file=keys / "alerts", ttl="1h")
    assert dayfly("set", "alerts/level", "2", *sign).code == 0
    assert [value.raw for value in client.history("alerts/level")] == ["2", "1"]
    assert dayfly("retract", "alerts/level", *sign).code == 0
    with pytest.raises(NodeRefused, match="unsigned"):
        client.expect("alerts/level", "1h")
    assert [*client.series(prefix="alerts/level")] == []


@pytest.mark.heavy
def test_a_signed_retraction_also_cancels_the_plan(keys: Path) -> None:
    with lone_node(*HMAC, "--validator-key-file", str(keys / "one")) as node:
        client = Client(node.url)
        client.expect("job", "1h", failure="broke")
        assert dayfly("retract", "job", "--sign", str(keys / "one"), "--node", node.url).code == 0
        assert [*client.series()] == []


def test_what_nobody_signed_is_refused_with_the_way_out(signed_only: NodeProcess) -> None:
    """Unsigned records are refused if the node has no key to sign them.

    The error names the command that signs them.
    """
    answers = [
        signed_only.ask("POST", "/v1/records", "hi"),
        signed_only.ask("PUT", "/v1/records/alerts%2Fdoor2", "hi"),
        signed_only.ask("POST", "/v1/records", '{"raw":"hi"}\n', content_type="application/x-ndjson"),
    ]
    said = [answer.json() for answer in answers]
    assert [a.status for a in answers] == [400] * 3
    assert [s["code"] for s in said] == ["unsigned"] * 3
    assert all("dayfly post --sign KEYFILE" in s["detail"] for s in said)
    body = json.dumps({"id": "a", "raw": "hi", "signature": ""})
    assert signed_only.ask("POST", "/postNewData", body).status == 400


@pytest.mark.parametrize(
    ("key", "id", "code", "words"),
    [
        ("news", "news/1", 1, "(bad-id): the id must begin with the name of a publisher"),
        ("alerts", "news/1", 2, "begin with 'alerts/'"),
        ("one", "alerts/1", 1, "(bad-signature)"),
        ("publishers", "alerts/1", 2, "chmod 600"),
        ("none", "alerts/1", 2, "no such file"),
    ],
)
def test_records_signed_with_other_keys_are_refused(
    signed_only: NodeProcess, keys: Path, key: str, id: str, code: int, words: str
) -> None:
    """Records signed with a wrong key are refused, and the error explains why."""
    result = dayfly("post", "--sign", str(keys / key), "--id", id, "x", "--node", signed_only.url)
    assert (result.code, result.out) == (code, "")
    assert words in result.err


def test_a_publisher_signs_titles_and_takes_its_own_texts_back(signed_only: NodeProcess, keys: Path) -> None:
    """The signature covers the attributes, so nobody can put another title on a text. Nobody else can take
    the text back, not even on the node's own machine.
    """
    sign, node = ("--sign", str(keys / "alerts")), ("--node", signed_only.url)
    options = ("--title", "Tür", "--ttl", "1d", "--id", "alerts/titled")
    assert dayfly("post", *sign, *options, "open", *node).code == 0
    record = signed_only.get("/v1/records/alerts%2Ftitled")
    assert record["attributes"] == {"title": "Tür", "ttl": "86400"}
    forged = {name: record[name] for name in ("raw", "signature")}
    forged |= {"id": "alerts/titled2", "attributes": record["attributes"] | {"title": "Tor"}}
    for fields in (forged, forged | {"id": "alerts/titled"}):
        answer = signed_only.ask("POST", "/v1/records", json.dumps(fields), content_type="application/json")
        assert answer.json()["code"] == "bad-signature"
    unsigned = dayfly("retract", "alerts/titled", *node)
    assert unsigned.code == 1
    assert "(unsigned)" in unsigned.err
    other = signed_only.ask("DELETE", "/v1/records/alerts%2Ftitled", dayfly_signature=record["signature"])
    assert other.json()["code"] == "bad-signature"
    remote = signed_only.ask("DELETE", "/v1/records/alerts%2Ftitled", x_forwarded_for="10.0.0.9")
    assert remote.json()["code"] == "unsigned"  # a signature is enough, also from another machine
    taken = dayfly("retract", *sign, "alerts/titled", *node)
    assert (taken.code, taken.lines[0]["held"]) == (0, True)


@pytest.mark.heavy
def test_nodes_with_one_secret_sign_for_clients_and_others_do_not_link(keys: Path) -> None:
    """The node signs records that clients send unsigned.

    Nodes with the same secret accept them. Nodes with another secret cannot connect.
    """
    with cluster(*HMAC, "--validator-key-file", str(keys / "one")) as c:
        a, b = c.start(2)
        stranger = c.add(*HMAC, "--validator-key-file", str(keys / "two"))
        assert a.ask("POST", "/v1/records", "hi").status == 201
        signed = dayfly("post", "--sign", str(keys / "one"), "--id", "x", "ho", "--node", b.url)
        assert signed.code == 0
        c.nodes.remove(stranger)
        c.wait_equal(2)
        record = a.listing()[0]
        signature = read_signature("hmac-sha256", keys / "one").sign(record["id"], "hi")
        assert record["signature"] == signature
        wrong = dayfly("post", "--sign", str(keys / "two"), "x", "--node", a.url)
        assert wrong.code == 1
        assert "(bad-signature)" in wrong.err
        c.nodes.append(stranger)
        for node in (a, stranger):
            node.wait_logged("use the same on every")
        assert stranger.wait_ready().records == 0
        secrets = [(keys / name).read_text().strip().partition(":")[2] for name in ("one", "two")]
        shown = "".join(n.log.read_text() + str(n.get("/v1/node")) + str(n.get("/v1/peers")) for n in c.nodes)
        assert not any(secret in shown for secret in secrets)


@pytest.mark.parametrize(
    ("mode", "text", "words"),
    [
        (0o644, None, "chmod 600"),
        (0o600, "dayfly-public1:a:AAAA", "line 1 is a dayfly-public1 key; it must begin with dayfly-hmac1"),
        (0o600, "", "the file contains no key"),
        (0o600, "\N{SNOWMAN}", "line 1"),
        (0o600, "#" * (256 * 1024 + 1), "has more than"),
    ],
)
def test_a_bad_key_file_is_refused(
    tmp_path: Path, keys: Path, mode: int, text: str | None, words: str
) -> None:
    """An error about a key file says how to fix it but shows nothing from the file."""
    path = private(tmp_path / "key", (keys / "one").read_text() if text is None else text)
    path.chmod(mode)
    with pytest.raises(KeyFileError, match=words) as caught:
        read_signature("hmac-sha256", path)
    assert str(path) in str(caught.value)


def test_a_node_does_not_start_with_a_bad_key_file(keys: Path) -> None:
    """With a bad key file, a node prints one line to standard error and ends."""
    result = dayfly("up", "--http", "127.0.0.1:0", *HMAC, "--validator-key-file", str(keys / "publishers"))
    assert (result.code, result.err.count("\n")) == (1, 1)
    assert "chmod 600" in result.err


def test_print_config_shows_the_path_and_not_the_secret(keys: Path) -> None:
    """`--print-config` shows the path of a key file but not the key.

    People paste this output into bug reports.
    """
    shown = dayfly("up", *HMAC, "--validator-key-file", str(keys / "one"), "--print-config").out
    assert f'validator_key_file = "{keys / "one"}"' in shown
    assert (keys / "one").read_text().strip().partition(":")[2] not in shown


@pytest.mark.heavy
def test_a_journal_is_opened_only_with_keys_its_records_pass(tmp_path: Path, keys: Path) -> None:
    """After a publisher is added to the list, the node still starts.

    If the publisher of stored records is missing from the list, the node does not start, because peers would
    refuse those records.
    """
    listed, data = tmp_path / "publishers", ("--data-dir", str(tmp_path / "data"))
    listed.write_text((keys / "publishers").read_text())
    with lone_node(*ED25519, str(listed), *data) as node:
        assert dayfly("post", "--sign", str(keys / "alerts"), "x", "--node", node.url).code == 0
        node.signal(15)
        assert node.process is not None
        node.process.wait(60)
    news = (keys / "news-public").read_text()
    listed.write_text(f"{news}\n")
    refused = dayfly("up", "--http", "127.0.0.1:0", "--no-multicast", *ED25519, str(listed), *data)
    assert refused.code == 1
    assert "no listed key has signed: 1 of alerts." in refused.err
    listed.write_text(f"{news}\n{(keys / 'publishers').read_text()}")
    with lone_node(*ED25519, str(listed), *data) as node:
        assert node.records == 1


def test_keygen_makes_one_kind_of_key() -> None:
    """`dayfly keygen` makes no key if it is asked for two kinds."""
    result = dayfly("keygen", "--publisher", "alerts", "--hmac")
    assert (result.code, result.out) == (2, "")
    assert "give --hmac or --publisher, not both" in result.err


@pytest.mark.parametrize(
    ("validator", "made_by"),
    [("hmac-sha256", "dayfly keygen --hmac -o"), ("ed25519", "dayfly keygen --publisher NAME")],
)
def test_a_missing_key_file_is_told_with_the_command_that_makes_one(
    tmp_path: Path, validator: str, made_by: str
) -> None:
    """If a key file is missing, the error names the command that makes the right kind of key."""
    with pytest.raises(KeyFileError, match=f"there is no such file; to make one, type: {made_by}"):
        read_signature(validator, tmp_path / "none")


def test_keygen_refuses_a_name_that_could_not_be_part_of_an_id() -> None:
    """`dayfly keygen` refuses a publisher name that cannot be part of an id."""
    result = dayfly("keygen", "--publisher", "a/b")
    assert (result.code, result.out) == (2, "")
    assert "1 to 64 ASCII letters" in result.err


@pytest.mark.heavy
def test_nodes_that_cannot_sign_say_that_they_encode_no_videos(signed_only: NodeProcess, keys: Path) -> None:
    send = ("send", "--sign", str(keys / "alerts"), "--id", "alerts/a.mp4", "--node", signed_only.url)
    result = dayfly(*send, "--wait", stdin=b"film", XDG_CACHE_HOME=str(keys))
    assert result.code == 4
    assert result.lines[-1]["state"] == "off"
    assert "ed25519" in result.err
    assert signed_only.ask("POST", "/v1/jobs", '{"file_path":"alerts/a.mp4"}').json()["code"] == "no-encoder"
