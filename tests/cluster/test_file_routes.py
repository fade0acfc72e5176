"""Which node reports on whom, and which one stands in a file's way."""

from itertools import combinations

import pytest

from cluster.files.routes import Routes


def routes(me: str, edges: str, off: str = "", old: str = "") -> Routes:
    links: dict[bytes, set[bytes]] = {}
    for a, b in edges.split():
        links.setdefault(a.encode(), set()).add(b.encode())
        links.setdefault(b.encode(), set()).add(a.encode())
    keepers, relays = ({node for node in links if node not in but.encode()} for but in (off, old))
    return Routes(me.encode(), links, keepers, relays)


@pytest.mark.parametrize(
    "mesh",
    [
        routes("a", " ".join(map("".join, combinations("abcde", 2))), off="c"),
        routes("a", "ab ac", old="bc"),  # nobody says whether two leaves are linked
    ],
)
def test_nothing_is_passed_on_in_a_full_mesh(mesh: Routes) -> None:
    assert (mesh.hops, mesh.apart, mesh.reports, mesh.barriers([b"a"], [b"b"])) == ({}, {}, {}, {})


def test_reports_never_go_back_to_where_they_came_from() -> None:
    chain = routes("c", "ab bc cd de")
    assert chain.hops == {b"a": b"b", b"e": b"d"}
    assert chain.reports == {b"b": [b"d", b"e"], b"d": [b"b", b"a"]}


def test_files_take_a_longer_way_around_a_node_that_cannot_carry_them() -> None:
    ring = routes("a", "as sb ax xy yb", off="s")
    assert (ring.hops[b"b"], ring.barriers([b"a"])) == (b"x", {})
    assert ring.barriers([b"a"], full=[b"y"]) == {b"b": b"s"}
    assert ring.barriers([b"a", b"b"], full=[b"y"]) == {}
