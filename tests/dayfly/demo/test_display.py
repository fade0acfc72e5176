"""What `dayfly demo` draws, also in a narrow terminal and when more nodes join."""

import re
from dataclasses import replace
from io import StringIO

import pytest
from rich.console import Console
from rich.live import Live

from dayfly.demo.display import LiveTable
from dayfly.demo.story import NodeSnapshot, State
from tests.dayfly.demo.sample_plan import AMBER, BIRCH, PLAN

JUNIPER = replace(AMBER, name="juniper", pid=4_194_304, state=State.BY_HAND, http_port=65_535)


def drawn(width: int, *nodes: NodeSnapshot) -> str:
    """Return what the demo shows on a terminal of this width, without colours."""
    live, output = Live(console=Console(width=width, file=StringIO())), StringIO()
    LiveTable(PLAN, live, keys=True).show(nodes, [])
    Console(width=width, file=output).print(live.renderable)
    return output.getvalue()


@pytest.mark.parametrize("width", [60, 80])
def test_nothing_is_cut_in_a_narrow_terminal(width: int) -> None:
    """Texts that are too long continue below their own beginning."""
    shown = drawn(width, AMBER, BIRCH, JUNIPER)
    assert "…" not in shown
    assert "in sync" in shown
    assert "juniper" in shown
    assert re.search(r"^keys  1-2 select .*(\n {6}.*)?q quit *$", shown, re.MULTILINE), shown


def test_a_node_that_joined_counts() -> None:
    """If the user starts another node, each node of the demo has one more to be connected to."""
    joined = replace(AMBER, peers=2, members=3)
    assert " 2/2 " in drawn(80, joined, BIRCH)
    assert " 1/1 " in drawn(80, joined, BIRCH)
    assert " 0/1 " in drawn(80, replace(AMBER, peers=0, members=1), BIRCH)
