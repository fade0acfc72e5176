"""The tables of `dayfly list` and `dayfly peers` fit a narrow terminal without losing what matters."""

from itertools import pairwise

from rich.cells import cell_len

from dayfly.cli.table import WIDTH_MIN, table_lines

RECORDS = (
    ["id", "age", "left", "bytes", "text"],
    [
        [
            "01ma2a0gvq21q5exjayk6d8jtz",
            "2s",
            "24h",
            "111",
            "the build is green, and this text is rather long " * 4,
        ],
        ["alerts/front-door/basement/camera-17/motion", "59m", "24h", "5", "short"],
        ["clock/now", "59m", "24h", "5", "日本語のテキスト" * 20],
    ],
)
PEERS = (
    ["name", "address", "state", "in sync", "records", "rtt", "clock"],
    [
        ["web-frontend-eu-central-1a", "127.0.0.1:44127", "up", "yes", "3", "14 ms", "-1 ms"],
        ["birch", "[2001:db8:85a3:8d3:1319:8a2e:370:7348]:44127", "suspect", "yes", "3", "14 ms", "-1 ms"],
    ],
)


def test_no_line_is_too_long_and_no_name_or_address_is_cut() -> None:
    """Long ids, names and addresses continue on the next line."""
    for width in (20, 60, 80, 160):
        listed = table_lines(*RECORDS, width, spare=("bytes", "left", "age"), cut=True)
        peers = table_lines(*PEERS, width, spare=("clock", "rtt", "records", "in sync"))
        assert max(map(cell_len, [*listed, *peers])) <= max(width, WIDTH_MIN)
        firsts = "".join(line.split(" ")[0] for line in [*listed, *peers])
        assert all(row[0] in firsts for row in [*RECORDS[1], *PEERS[1]]), firsts


def test_a_narrow_terminal_shows_fewer_columns_and_never_an_empty_one() -> None:
    """The least useful columns go first. The text of a record always has room for a few words."""
    wide, normal, narrow = (
        table_lines(*RECORDS, w, spare=("bytes", "left"), cut=True) for w in (160, 80, 60)
    )
    assert wide[0].split() == RECORDS[0]
    assert [line.endswith("…") for line in normal] == [False, True, False, False, True]
    assert narrow[0].split() == ["id", "age", "text"]
    assert "the build is green" in narrow[1]


def test_columns_stand_below_each_other() -> None:
    """Also after characters that are two columns wide."""
    lines = table_lines(["text", "n"], [["日本", "1"], ["abc", "2"]], 80)
    assert all(cell_len(a) == cell_len(b) for a, b in pairwise(lines))
