"""Find a record again: `dayfly get`, `dayfly list --last` and `--search`."""

from collections.abc import Iterator
from urllib.parse import quote

import pytest

from tests.api.nodes import lone_node
from tests.dayfly.commands import dayfly, on_terminal
from tests.dayfly.terminals import ROWS
from tests.processes import NodeProcess


@pytest.fixture(scope="module")
def node() -> Iterator[NodeProcess]:
    """Start one node for all tests in this file. Each test uses its own ids."""
    with lone_node() as node:
        yield node


@pytest.mark.parametrize("raw", ["no line break", "two\nlines\r\n", "\x1b[31mé\N{BUTTERFLY}\x00 ", "\n"])
@pytest.mark.heavy
def test_get_writes_exactly_the_posted_bytes(node: NodeProcess, raw: str) -> None:
    """What is posted from a file can be saved to a file again, with no byte more or less."""
    id = f"exact/{raw!r} ?#%"
    assert dayfly("post", "--id", id, "--node", node.url, stdin=raw.encode()).code == 0
    got = dayfly("get", id, "--node", node.url)
    assert (got.code, got.out, got.err) == (0, raw, "")
    path = f"/v1/records/{quote(id, safe='')}"
    assert dayfly("get", id, "--json", "--node", node.url).lines == [node.get(path)]


def test_get_on_a_terminal_keeps_lines_and_nothing_that_controls_it(node: NodeProcess) -> None:
    """The output ends with a line break, so that the prompt of the shell begins on a new line."""
    node.post("one\n\ttwo\n\x1b[31mred", "shown")
    assert on_terminal("get", "shown", "--node", node.url) == "one\n        two\n·[31mred\n"
    node.post("one\n", "shown once")
    assert on_terminal("get", "shown once", "--node", node.url) == "one\n"


@pytest.mark.parametrize("id", ["none", "", "no/ne ?"])
def test_an_unknown_id_ends_with_1_and_names_it(node: NodeProcess, id: str) -> None:
    """Nothing is written to standard output, so that a script does not take the error for the text."""
    got = dayfly("get", id, "--node", node.url)
    assert (got.code, got.out) == (1, "")
    assert f"there is no record with the id {id!r}" in got.err


def test_list_shows_the_newest_records_in_their_order(node: NodeProcess) -> None:
    """`--last` counts from the newest record. `--search` also finds a text in upper case."""
    node.post_batch(["the DOOR", "x", "the door", "x", "Door 5", "x"], "last/")

    def ids(*options: str) -> list[str]:
        listed = dayfly("list", "--prefix", "last/", *options, "--node", node.url)
        assert listed.code == 0, listed.err
        return [record["id"] for record in listed.lines]

    assert ids("--last", "2") == ["last/4", "last/5"]
    assert ids("--search", "door") == ["last/0", "last/2", "last/4"]
    assert ids("--search", "door", "--last", "2") == ["last/2", "last/4"]
    assert ids("--last", "99") == [f"last/{i}" for i in range(6)]


@pytest.mark.heavy
def test_list_on_a_terminal_shows_what_fits(node: NodeProcess) -> None:
    """Otherwise the newest records would be below thousands of old ones. A hint tells how to see the
    others."""
    node.post_batch(["x"] * ROWS, "fits/")
    command = ("list", "--prefix", "fits/", "--node", node.url)
    head, *rows, hint = on_terminal(*command).splitlines()
    assert head.startswith("id")
    assert [row.split()[0] for row in rows] == [f"fits/{i}" for i in range(3, ROWS)]
    assert "--last N" in hint
    assert len(on_terminal(*command, "--last", str(ROWS)).splitlines()) == ROWS + 1
    assert len(on_terminal(*command, "--json").splitlines()) == ROWS
