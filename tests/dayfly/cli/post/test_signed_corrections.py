"""A signed value that ends before the one that it corrects does not let that one return."""

import time

import pytest

from dayfly import Client, run_node
from node.settings.signing_keys import new_keys
from tests.dayfly.commands import dayfly
from tests.processes import cluster, wait_until


@pytest.fixture
def keys(tmp_path):
    for name, key in zip(("secret", "public"), new_keys("w"), strict=True):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_text(key.line)
    return str(tmp_path / "secret"), str(tmp_path / "public")


def test_the_wrong_text_does_not_return_and_only_a_correction_gets_a_floor(keys, monkeypatch):
    with run_node(validator="ed25519", validator_key_file=keys[1]) as node:
        client = Client(node.url, signing_key_file=keys[0])
        for name in ("w/python", "w/command"):
            client.set(name, "wrong")
        for _ in range(3):
            client.set("w/python", "right", ttl=600)
            client.set("w/sensor", "21", ttl=600)
        done = dayfly("set", "--sign", keys[0], "--ttl", "10m", "w/command", "right", DAYFLY_NODE=node.url)
        assert (done.code, done.err, len(done.lines)) == (0, "", 1)
        assert [client.newest(name).raw for name in ("w/python", "w/command")] == ["right", "right"]
        assert client.show("/v1/node")["withdrawals"] == 2
        time_ns = time.time_ns
        monkeypatch.setattr(time, "time_ns", lambda: time_ns() + 601 * 10**9)
        wait_until(lambda: client.show("/v1/node")["records"] == 2, "the corrections are swept")
        assert [client.newest(name) for name in ("w/python", "w/command")] == [None, None]
        assert [value.raw for value in client.history("w/python")] == ["wrong"]
        client.set("w/python", "later")
        assert client.newest("w/python").raw == "later"


@pytest.mark.heavy
def test_a_token_that_may_not_read_or_retract_still_sets_the_value(keys, tmp_path):
    dayfly("keygen", "-o", key := str(tmp_path / "key"))
    with cluster(
        "--key-file", key, "--private", "--validator", "ed25519", "--validator-key-file", keys[1]
    ) as c:
        node = c.add().wait_ready()

        def token(name, *rights):
            options = [word for right in rights for word in (f"--{right}", "w/")]
            return dayfly("token", "add", name, "--node", str(node.port), *options).out.strip()

        owner = Client(node.url, token=token("owner", "post", "read"), signing_key_file=keys[0])
        for name, rights, warns in (("blind", ["post"], False), ("reader", ["post", "read"], True)):
            wrong, secret = owner.set(f"w/{name}", "wrong"), token(name, *rights)
            words = ("set", "--sign", keys[0], "--ttl", "10m", f"w/{name}", "right")
            done = dayfly(*words, DAYFLY_NODE=node.url, DAYFLY_TOKEN=secret)
            assert (done.code, wrong.id in done.err, bool(done.err)) == (0, warns, warns), done.err
            sensor = Client(node.url, token=secret, signing_key_file=keys[0])
            for number in range(50):  # The refused reads do not count as wrong credentials.
                sensor.set(f"w/{name}", str(number), ttl=600)
            assert owner.newest(f"w/{name}").raw == "49"
