"""`dayfly post --title`, how `list` and `watch` show it, and `dayfly retract`."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.api.nodes import lone_node
from tests.dayfly.cli.watchers import watching
from tests.dayfly.commands import dayfly, on_terminal
from tests.processes import NodeProcess, cluster, wait_until

LABEL = ("--title", "Tür", "--priority", "high", "--tag", "a", "--tag", "b", "--ttl", "10m")


@pytest.fixture(scope="module")
def node() -> Iterator[NodeProcess]:
    """Start one node for all tests in this file. Each test uses its own ids."""
    with lone_node() as node:
        yield node


def test_options_set_the_attributes_and_the_life(node: NodeProcess) -> None:
    """Each option is an attribute of the record. `--attribute` sets those without an option of their own."""
    click = ("--attribute", "click=https://example.org/?a=b")
    for id in ((), ("--id", "labelled")):
        posted = dayfly("post", *id, *LABEL, *click, "open", "--node", node.url)
        assert (posted.code, posted.err) == (0, "")
        receipt = posted.lines[0]
        assert receipt["expires_at"] - receipt["time_stamp"] == 600_000
        record = node.get(f"/v1/records/{receipt['id']}")
        assert record["attributes"] == {
            "title": "Tür",
            "priority": "high",
            "tags": "a,b",
            "click": "https://example.org/?a=b",
            "ttl": "600",
        }


@pytest.mark.parametrize(
    ("options", "code", "words"),
    [
        (("--attribute", "title"), 2, "write NAME=VALUE"),
        (("--attribute", "colour=red"), 1, "there is no attribute 'colour'"),
        (("--ttl", "9s"), 1, "(bad-ttl)"),
        (("--title", ""), 1, "the attribute title is empty"),
    ],
)
def test_a_wrong_option_ends_with_the_reason(
    node: NodeProcess, options: tuple[str, str], code: int, words: str
) -> None:
    """The error names the attribute and what is wrong with it."""
    result = dayfly("post", *options, "x", "--node", node.url)
    assert result.code == code, result.err
    assert result.out == "", result.err
    assert words in result.err, result.err


def test_people_see_priority_and_title_before_the_text(node: NodeProcess) -> None:
    """A list on a terminal shows them. The default priority is not worth a word."""
    dayfly("post", "--id", "seen/1", *LABEL, "it is open", "--node", node.url)
    dayfly("post", "--id", "seen/2", "--priority", "default", "it is shut", "--node", node.url)
    shown = on_terminal("list", "--prefix", "seen/", "--node", node.url)
    assert "[high] Tür: it is open" in shown
    assert "  it is shut" in shown


@pytest.mark.heavy
def test_a_command_gets_the_attributes_and_never_runs_for_a_tombstone(
    node: NodeProcess, tmp_path: Path
) -> None:
    """`dayfly watch -- command` passes them as environment variables with a prefix of their own."""
    note = ["sh", "-c", 'echo "$DAYFLY_ID $DAYFLY_ATTRIBUTE_TITLE $DAYFLY_ATTRIBUTE_TAGS" >> "$0"']
    file = tmp_path / "noted"
    options = ("--prefix", "run/", "--", *note, str(file))
    with watching(tmp_path, tmp_path / "state", node, *options) as watch:
        dayfly("post", "--id", "run/1", *LABEL, "x", "--node", node.url)
        wait_until(file.exists, "the command has run")
        assert dayfly("retract", "run/1", "--node", node.url).code == 0
        node.post("x", "run/2")
        wait_until(lambda: "run/2" in file.read_text(), "the command has run again")
        assert watch.stop() == 130
    assert file.read_text().splitlines() == ["run/1 Tür a,b", "run/2  "]


@pytest.mark.heavy
def test_retract_says_what_it_cannot_do(node: NodeProcess) -> None:
    """On a terminal, the command ends with what a retraction cannot undo. It also shows typing errors."""
    node.post("sesame", "secret")
    shown = " ".join(on_terminal("retract", "secret", "--node", node.url).split())
    assert "secret retracted; the id is free again " in shown
    assert shown.endswith("Whoever has read the text still has it. If it was a password, change it.")
    assert "did not know" not in shown
    assert "This node did not know the id." in on_terminal("retract", "secrte", "--node", node.url)
    assert node.ask("GET", "/v1/records/secret").status == 410
    again = dayfly("post", "--id", "secret", "sesame", "--node", node.url)
    assert again.code == 1
    assert "(retracted)" in again.err


def test_an_empty_pipe_takes_nothing_back(node: NodeProcess) -> None:
    """`failing-command | dayfly post --id x` is refused, and the record stays."""
    node.post("text", "piped")
    assert dayfly("post", "--id", "piped", "--node", node.url, stdin=b"").code == 1
    assert node.get("/v1/records/piped")["raw"] == "text"


@pytest.mark.heavy
def test_retract_waits_for_all_nodes_and_ends_with_4_when_it_fell_short() -> None:
    """`--wait all` tells on how many nodes the text is gone."""
    with cluster() as c:
        a, b = c.start(2)
        a.post("text", "one")
        c.wait_equal(1)
        gone = dayfly("retract", "one", "--wait", "all", "--node", b.url)
        assert (gone.code, gone.err) == (0, "")
        assert {name: gone.lines[0]["reach"][name] for name in ("ok", "of")} == {"ok": 2, "of": 2}
        assert a.ask("GET", "/v1/records/one").status == 410
        short = dayfly("retract", "two", "--wait", "3", "--timeout", "20s", "--node", a.url)
        assert (short.code, json.loads(short.out)["status"]) == (4, 202)
        assert "asked for 3 nodes, but the cluster has only 2" in short.err
