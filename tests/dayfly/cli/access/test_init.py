"""`dayfly init`, and the node that it sets up."""

import errno
import os
import signal
import socket
import ssl
import subprocess
import sys
from datetime import timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from dayfly.cli.connect.default_node import configured_node
from node.names.host_names import host_names
from node.settings import self_signed, setup
from node.settings.folders import config_folder, data_folder
from node.settings.sources import file_beside_setup
from tests.dayfly.cli.init_home import files, home, run, settings  # noqa: F401 - a fixture
from tests.dayfly.commands import ENVIRONMENT
from tests.processes import ROOT, cluster

# ruff: noqa: F811


def test_tests_have_a_home_of_their_own():
    for folder in (Path("~/.config/dayfly").expanduser(), config_folder(), data_folder()):
        assert any(part.startswith("dayfly-home-") for part in folder.resolve().parts), folder


def test_init_writes_private_files_and_names_the_next_commands(home):
    code, output = run("init")
    assert code == 0, output
    assert [line.split("  ")[0] for line in output.splitlines()[-3:]] == [
        "dayfly up",
        "dayfly invite",
        "dayfly service install",
    ]
    assert {path.name: path.stat().st_mode & 0o777 for path in files(home)} == dict.fromkeys(
        ("dayfly.toml", "cluster.key", "https.crt", "https.key"), 0o600
    )
    assert Path(settings()["data_dir"]).stat().st_mode & 0o777 == 0o700
    shown = run("up", "--print-config")[1]
    assert all(f'\n{key} = "true"' in shown for key in ("private", "lan", "http_plain"))


def test_only_force_replaces_a_set_up_and_it_destroys_nothing(home):
    run("init")
    before, first = files(home), settings()
    code, output = run("init")
    assert code == 1
    assert "--force" in output
    assert files(home) == before
    assert run("init", "--force")[0] == 0
    assert all(settings()[key] != first[key] for key in ("key_file", "data_dir", "http_key"))
    assert set(before.values()) < set(files(home).values())


def test_init_says_that_a_node_which_runs_is_still_open(home):
    with cluster() as nodes:
        node = nodes.add(multicast=False).wait_ready()
        output = run("init")[1]
        node.post("without a token", "a")
        assert f"(pid {node.pid}, {node.url})" in output
    assert "It is still open" in output
    assert "keeps its earlier settings until you restart it" in output
    assert "Only clients with a token" not in output
    output = run("init", "--force")[1]
    assert "Only clients with a token" in output
    assert "Running:" not in output


@pytest.mark.parametrize(
    "wrong", [("--ttl", "9d"), ("--http", "a b"), ("--cluster", ""), ("--name", "\udcff")]
)
def test_a_wrong_flag_writes_nothing(home, wrong):
    code, output = run("init", *wrong)
    assert code in (1, 2)
    assert files(home) == {}
    assert "partial" not in output


@pytest.mark.heavy
@pytest.mark.parametrize("earlier", [False, True])
def test_a_disk_that_fills_at_any_step_changes_nothing(home, monkeypatch, earlier):
    if earlier:
        run("init")
    before, replace = files(home), os.replace
    for step in range(20):
        calls = iter(range(100))

        def fail(source, target, calls=calls, step=step):
            if next(calls) == step:
                raise OSError(errno.ENOSPC, "No space left on device")
            replace(source, target)

        monkeypatch.setattr(os, "replace", fail)
        code, output = run("init", "--force")
        if code == 0:
            break
        assert code == 1
        assert "No space left" in output
        assert files(home) == before
    assert 5 < step < 19


KILLED = """
import os, sys
from dayfly.cli.main import main
calls, replace = iter(range(100)), os.replace
os.replace = lambda *paths: os.kill(os.getpid(), 9) if next(calls) == int(sys.argv[1]) else replace(*paths)
main(["init", "--force"])
"""


@pytest.mark.heavy
def test_a_kill_at_any_step_leaves_the_earlier_set_up_whole(home):
    run("init")
    before = files(home)
    for step in range(20):
        command = [sys.executable, "-c", KILLED, str(step)]
        code = subprocess.run(
            command, env=ENVIRONMENT | {"HOME": str(home)}, cwd=ROOT, check=False
        ).returncode
        if code != -signal.SIGKILL:
            break
        assert before.items() <= files(home).items()
    assert code == 0
    assert step > 5
    assert list(home.rglob("*.partial")) == []
    ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(settings()["http_cert"], settings()["http_key"])


def test_a_file_in_the_current_directory_does_not_open_the_node(home, monkeypatch):
    Path("dayfly.toml").write_text('ttl = "1h"\n')
    assert (run("up", "--print-config")[0], file_beside_setup()) == (0, None)
    run("init", "--http", "8099")
    assert configured_node() == ("http://127.0.0.1:8099", True)
    for command in (["up", "--print-config"], ["service", "install", "--print"], ["doctor"], ["health"]):
        code, output = run(*command)
        assert code == 2, command
        assert "--config dayfly.toml" in output, command
    assert run("up", "--print-config", "--config", "dayfly.toml")[0] == 0
    assert file_beside_setup() == Path("dayfly.toml").absolute()
    monkeypatch.chdir(config_folder())
    assert (run("up", "--print-config")[0], file_beside_setup()) == (0, Path(os.devnull))


def test_the_certificate_suits_phones_and_is_renewed_for_new_names(home, monkeypatch):
    def read():
        found = x509.load_pem_x509_certificate(Path(settings()["http_cert"]).read_bytes())
        names = found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        return found, {str(name.value) for name in names}

    assert run("init", "--certificate")[0] == 1
    monkeypatch.setattr(socket, "gethostname", lambda: "Desk.example")
    run("init")
    first, names = read()
    assert names >= {"desk.example", "desk", "desk.local", "localhost", "127.0.0.1", "::1"}
    assert timedelta(days=800) < first.not_valid_after_utc - first.not_valid_before_utc < timedelta(days=825)
    usages = first.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert list(usages) == [ExtendedKeyUsageOID.SERVER_AUTH]
    expiry = self_signed.expiry_of(first)
    assert (expiry.end_ms - expiry.warn_ms, "init --certificate" in expiry.fix) == (60 * 86_400_000, True)
    monkeypatch.setattr(setup, "own_hosts", lambda config: ["192.0.2.7"])
    assert run("init", "--certificate")[0] == 0
    second, names = read()
    assert "192.0.2.7" in names
    assert second.public_key() == first.public_key()


@pytest.mark.parametrize(
    ("hostname", "names"),
    [
        ("Anns-MacBook.local", ["anns-macbook.local", "anns-macbook"]),
        ("büro", ["xn--bro-hoa", "xn--bro-hoa.local"]),
        *[(odd, []) for odd in ("", "localhost.localdomain", "(none)", "my_pc", "x" * 64, "10.0.0.1")],
    ],
)
def test_any_host_name_gives_a_certificate(hostname, names):
    assert host_names(hostname) == names
    assert self_signed.self_signed(self_signed.new_private_key(), names, 1_800_000_000_000)
