"""`dayfly token`, `--tokens-file`, and reloading secrets."""

import signal
import subprocess
from contextlib import contextmanager
from datetime import datetime
from types import SimpleNamespace

import pytest

from cluster.tokens.entry import is_token, key_of
from dayfly.cli.access.token import _end
from dayfly.client import Client, NodeRefused
from dayfly.running.local import running_nodes
from node.settings.key_files import KeyFileError
from node.settings.tokens_file import format_line, make_entry, read_tokens_file
from tests.api.nodes import lone_node
from tests.dayfly.cli.owner import key, run  # noqa: F401 - fixtures
from tests.dayfly.commands import COMMAND, ENVIRONMENT, PATIENT, dayfly
from tests.processes import ROOT, cluster, wait_until

# ruff: noqa: F811

HASH = "sha256:" + "ab" * 32


def status(node, token, method="GET", path="/v1/records", body=None):
    return node.ask(method, path, body, authorization=f"Bearer {token}").status


@contextmanager
def watching(node, token):
    """Yield a `dayfly watch` that has printed a record."""
    command = [*COMMAND, "watch", "--since", "all", "--node", node.url, "--token", token]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, cwd=ROOT, env=ENVIRONMENT, text=True, **pipes) as watch:
        try:
            assert watch.stdout.readline(), watch.stderr.read()
            yield watch
        finally:
            watch.kill()


def test_an_end_after_2038_is_printed_on_32_bits(monkeypatch):
    class Narrow(datetime):
        """Fails in the two methods that need the system's `time_t`."""

        def astimezone(self, *_):
            raise OverflowError("timestamp out of range for platform time_t")

        fromtimestamp = astimezone

    monkeypatch.setattr("node.inputs.times.datetime", Narrow)
    monkeypatch.setattr("node.settings.tokens_file.datetime", Narrow)
    rights = {"read": ["*"], "post": [], "retract": []}
    entry = make_entry(key_of("t"), "far", rights, encode=False, expires_ms=2_208_988_800_000)
    assert format_line(entry).endswith("expires=2040-01-01T00:00:00Z")
    assert _end(SimpleNamespace(state="valid", expires_at=entry.expires_ms)) == "2040-01-01 00:00 UTC"


def test_a_line_is_read_as_it_was_written(tmp_path):
    rights = {"read": ["*"], "post": ["it's #1/", "up*"], "retract": []}
    entry = make_entry(key_of("t"), "night job", rights, encode=True, expires_ms=1_900_000_000_000)
    (file := tmp_path / "tokens").write_bytes(
        f"\ufeff# it's ours\r\n\r\n{format_line(entry)} # why\r\n".encode()
    )
    file.chmod(0o644)
    assert read_tokens_file(file) == [entry]


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("tk_secret", "begin with v1"),
        ("v1 a tk_secret read=*", "sha256:HEX"),
        (f"v1 a {HASH}", "no right"),
        (f"v1 a {HASH} read=alerts", "must end with / or *"),
        (f"v1 a {HASH} read=* tk_secret", "word 5"),
        (f"v1 a {HASH} read=* expires=90d", "not a time"),
        (f"v1 a {HASH} 'read=*", "quotation"),
        (f"v1 b sha256:{'0' * 64} post=*", "the same token"),
    ],
)
def test_a_bad_line_is_named_and_shows_no_token(tmp_path, line, said):
    (file := tmp_path / "tokens").write_text(f"v1 b sha256:{'0' * 64} read=*\n{line}\n")
    file.chmod(0o644)
    with pytest.raises(KeyFileError, match="line 2") as caught:
        read_tokens_file(file)
    assert said in str(caught.value)
    assert "tk_secret" not in str(caught.value)


@pytest.mark.heavy
def test_a_token_revoked_on_one_node_ends_on_the_other(tmp_path, key, run):
    with cluster("--key-file", key, "--private") as c:
        c.constants |= PATIENT
        ash = c.add("--name", "ash", "--data-dir", str(tmp_path / "data")).wait_ready()
        elm = c.add("--name", "elm").wait_ready()
        wait_until(lambda: any(p["state"] == "up" for p in run("peers", "--node", ash.url).lines), "linked")
        added = run("token", "add", "on/call", "--read", "alerts/", "--expires", "90d", "--node", "ash")
        token = added.out.removesuffix("\n")
        assert (added.code, added.err, is_token(token)) == (0, "", True)
        (listed,) = run("token", "list", "--node", "elm").lines
        assert listed["expires_at"] - listed["created_at"] == 90 * 86_400_000
        assert status(elm, token, "GET", "/v1/admin/tokens") == 401
        assert run("post", "fire", "--id", "alerts/1", "--node", elm.url).code == 0
        with watching(elm, token) as watch:
            assert run("token", "revoke", "on/call", "--node", "ash").code == 0
            assert status(elm, token) == 401
            assert watch.wait(20) == 1
            assert "'on/call' was revoked" in watch.stderr.read()
        assert run("token", "revoke", "typo", "--node", "ash").code == 1

        added = run("token", "add", "push", "--post", "up*", "--anonymous", "--node", "ash")
        assert (added.code, added.out) == (0, "")
        assert [elm.ask("PUT", f"/v1/records/{id}", "x").status for id in ("upA/1", "b/1")] == [201, 401]
        elm.kill()
        revoked = run("token", "revoke", "push", "--node", "ash")
        assert revoked.code == 4
        assert "not confirmed by elm" in revoked.err


@pytest.mark.heavy
def test_add_names_open_nodes_and_the_missing_disk(key, run):
    with cluster("--key-file", key) as c:
        c.add("--name", "ash")
        c.wait_linked()
        said = " ".join(run("token", "add", "a", "--post", "a/").err.split())
        assert "open to clients without a token: ash" in said
        assert "no disk has saved" in said
        assert run("token", "revoke", "a").code == 4


@pytest.mark.heavy
def test_reload_ends_the_secrets_that_are_gone(tmp_path, run):
    made = run("token", "hash", "phone", "--read", "*")
    token, tokens, secret = made.err.split()[-1], tmp_path / "tokens", tmp_path / "secret"
    assert token not in made.out
    for file, text in ((tokens, made.out), (secret, "old")):
        file.write_text(text)
        file.chmod(0o600)
    assert "also set --private" in run("up", "--tokens-file", str(tokens), "--print-config").err
    with lone_node("--private", "--tokens-file", str(tokens), "--write-token", f"file:{secret}") as node:
        node.wait_ready()
        assert [status(node, t, "POST", body="hi") for t in ("old", token)] == [201, 403]
        for arguments, code, said in (
            (("add", "a"), 2, "no right"),
            (("add", "a", "--post", "a"), 2, "write 'a/'"),
            (("add", "a", "--post", "a/"), 1, "need a cluster key"),
            (("revoke", "phone"), 1, "delete its line"),
        ):
            done = run("token", *arguments)
            assert done.code == code, done.err
            assert done.out == "", done.err
            assert said in done.err, done.err
        with watching(node, "old") as by_flag, watching(node, token) as by_file:
            secret.write_text("new")
            tokens.write_text("junk")
            done = run("reload")
            assert done.code == 1
            assert "line 1" in done.err
            assert "--write-token has changed" in done.err
            assert [status(node, t) for t in ("old", "new", token)] == [401, 200, 200]
            assert (by_flag.wait(20), by_file.poll()) == (1, None)
            tokens.write_text("")
            node.signal(signal.SIGHUP)
            assert (by_file.wait(20), status(node, token)) == (1, 401)


@pytest.mark.heavy
def test_commands_make_ids_under_the_first_prefix_and_need_no_right_to_read(tmp_path, key, run):
    with lone_node("--private", "--key-file", key, "--data-dir", str(tmp_path / "data")) as node:
        node.wait_ready()
        for prefix, more in (("blind/", ()), ("sees/", ("--read", "*"))):
            token = run("token", "add", "job", "--post", prefix, "--post", "a/", *more).out.strip()
            own = {"DAYFLY_NODE": node.url, "DAYFLY_TOKEN": token, "XDG_CACHE_HOME": str(tmp_path)}
            for words in (
                ("post", "hi"),
                ("post", "hi", "--wait", "all"),
                ("post", "hi", "--in", "1h"),
                ("set", f"{prefix}size", "1"),
                ("expect", f"{prefix}job", "--within", "1h"),
                ("post", "--lines"),
            ):
                done = dayfly(*words, stdin=b"a line\n", **own)
                assert done.code == 0, (words, done.err)
            assert [r["id"][: len(prefix)] for r in run("list", "--search", "a line").lines][-1] == prefix

            ids = []
            for text in ("one", "one", "two"):
                (file := tmp_path / "db.txt").write_text(text)
                done = dayfly("send", str(file), **own)
                assert done.code == 0, done.err
                ids.append(done.lines[0]["id"])
                newest = node.ask("GET", f"/v1/files/{prefix}db.txt", authorization=admin_header())
                assert newest.body == text.encode()
            assert ids[0] == ids[1] == f"{prefix}db.txt" != ids[2]
            assert dayfly("send", str(file), "--wait", "2", **own).code == 4
            refused = dayfly("send", str(file), "--id", "b/db.txt", **own)
            assert refused.code == 1, refused.err
            assert "may not post 'b/db.txt'" in refused.err, refused.err

            client = Client(node.url, token=token)
            assert [client.post("hi").id[: len(prefix)] for _ in range(2)] == [prefix] * 2
            assert Client(node.url, token=token).schedule("hi", delay=60).name.startswith(prefix)
            with pytest.raises(NodeRefused, match="may not post 'b/1'"):
                client.post("hi", id="b/1")


def admin_header():
    return f"Bearer {running_nodes()[0].token}"


def test_without_a_node_the_error_names_the_container_and_the_system_unit(run):
    done = run("token", "list")
    assert done.code == 3
    assert all(word in done.err for word in ("docker exec", "sudo -u dayfly env XDG_STATE_HOME")), done.err


@pytest.mark.heavy
def test_if_missing_adds_a_token_once_and_refuses_other_rights(run, key):
    add = ("token", "add", "router", "--if-missing", "--post", "router/")
    with lone_node("--private", "--key-file", key) as node:
        token = run(*add).out.strip()
        again = run(*add)
        assert again.code == 0
        assert again.out == ""
        assert "unchanged" in again.err
        other = run(*add, "--read", "*")
        assert other.code == 1
        assert "other rights" in other.err
        assert len(run("token", "list").lines) == 1
        assert status(node, token, "PUT", "/v1/records/router/a", "up") == 201
        run("token", "revoke", "router")
        assert is_token(run(*add).out.strip())
        assert "on every node" in run("token", "add", "page", "--read", "a/", "--anonymous").err
