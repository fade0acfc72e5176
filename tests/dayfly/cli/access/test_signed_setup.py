"""`init` and `join` for a cluster that signs its records."""

from pathlib import Path

import pytest

from node.settings.signing_keys import new_keys
from tests.dayfly.cli.init_home import files, home, run, settings  # noqa: F401 - a fixture
from tests.dayfly.cli.init_home import inviter as inviter

SIGNED = ("--validator", "ed25519", "--validator-key-file", "publishers.txt")


@pytest.fixture(autouse=True)
def listed(home):  # noqa: F811
    text = f"{new_keys('news')[1].line}\n{new_keys('nodes')[1].line}\n"
    for name, lines in (("publishers.txt", text.splitlines()[0]), ("with-nodes.txt", text)):
        Path(name).write_text(lines)
        Path(name).chmod(0o644)
    return Path("publishers.txt").read_text()


def test_init_copies_the_list_and_watches_the_machine(listed):
    code, output = run("init", *SIGNED, "--unsigned", "ops", "--unsigned", "jobs/", "--down-after", "1m")
    assert code == 0, output
    table = settings()
    assert (table["validator"], table["unsigned"], table["down_after"]) == (
        "ed25519",
        ["jobs/", "ops/"],
        "1m",
    )
    copy = Path(table["validator_key_file"])
    assert (copy.parent, copy.read_text()) == (Path(table["key_file"]).parent, listed)
    assert str(copy) in output
    code, output = run("up", "--print-config")
    assert (code, "not watched" in output) == (0, False)


def test_without_a_prefix_the_machine_is_not_watched():
    code, output = run("init", *SIGNED)
    assert (code, "unless all have --unsigned" in output) == (0, True), output
    assert settings().keys().isdisjoint({"down_after", "unsigned"})


@pytest.mark.parametrize(
    ("flags", "words"),
    [
        (SIGNED[:2], "needs a --validator-key-file"),
        (SIGNED[2:], "md5 uses no keys"),
        (("--unsigned", "ops/"), "only for --validator ed25519"),
        ((*SIGNED[:3], "missing.txt"), "missing.txt"),
        ((*SIGNED, "--unsigned", "news/"), "news cannot be a publisher"),
        ((*SIGNED[:3], "with-nodes.txt", "--unsigned", "ops/"), "nodes cannot be a publisher"),
        ((*SIGNED, "--unsigned", "ops/jobs/"), "not one segment"),
        ((*SIGNED, "--down-after", "1m"), "--unsigned ops/"),
    ],
)
def test_init_writes_nothing_that_could_not_start(home, flags, words):  # noqa: F811
    code, output = run("init", *flags)
    assert (code, words in output, files(home)) == (2, True, {}), output


def test_join_takes_the_prefixes_and_the_refusal_of_plain_tokens(inviter, listed):
    inviter.signing_keys = listed
    inviter.settings = {"validator": "ed25519", "unsigned": "jobs/ ops/", "refuse_plain_tokens": "true"}
    assert run("join", "LINE", "--down-after", "1m")[0] == 0
    table = settings()
    assert (table["unsigned"], table["refuse_plain_tokens"], table["down_after"]) == (
        ["jobs/", "ops/"],
        True,
        "1m",
    )


def test_join_writes_neither_if_the_inviter_has_neither(inviter):
    inviter.settings = {"unsigned": "", "refuse_plain_tokens": "false"}
    assert run("join", "LINE")[0] == 0
    assert settings().keys().isdisjoint({"unsigned", "refuse_plain_tokens"})
