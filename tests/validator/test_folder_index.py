"""Which ids and paths belong to a folder."""

import json

import pytest

from validator.folder_index import (
    KEPT_BYTES,
    PATH_CHARS_MAX,
    BadIndex,
    is_inside,
    is_path,
    parse_index,
    parse_view,
)

LONG = "a" * KEPT_BYTES
FILE = {"path": "a", "id": "site/a", "size": 1, "sha256": "0" * 64}


@pytest.mark.parametrize(
    ("id", "prefix", "inside"),
    [
        ("site/a", "site/", True),
        ("site/a", "", True),
        ("sites/a", "site/", False),
        ("site", "site/", False),
        (f"{LONG}b/a", f"{LONG}b/", True),
        # The id of a version keeps only the beginning of a long path.
        (f"{LONG}~1", f"{LONG}b/", True),
        (f"{LONG[1:]}~1", f"{LONG}b/", False),
        (f"{'é' * (KEPT_BYTES // 2)}~1", "é" * KEPT_BYTES, True),
    ],
)
def test_an_id_is_inside_a_folder_if_it_has_the_kept_part_of_its_prefix(id, prefix, inside):
    assert is_inside(id, prefix) is inside


def test_a_path_cannot_lead_out_of_its_folder():
    good = ["a", "a/b", ".a", "...", "a..b/c", "a" * PATH_CHARS_MAX]
    bad = ["", "/a", "a/", "a//b", ".", "..", "../a", "a/../b", "a/.", "a\nb", "a" * (PATH_CHARS_MAX + 1)]
    assert [path for path in good + bad if is_path(path)] == good


@pytest.mark.parametrize(
    ("parsers", "fields", "words"),
    [
        ((parse_index, parse_view), {"files": [FILE | {"path": "../a"}]}, "not a path inside"),
        ((parse_index, parse_view), {"folders": [{"path": ".."}]}, "not a path inside"),
        ((parse_index, parse_view), {"files": [FILE | {"id": "other/a"}]}, "is outside"),
        ((parse_index, parse_view), {"padding": " " * 1_000}, "at most"),
        ((parse_index,), {"left_out": ["a"] * 6}, "at most"),
        ((parse_index,), {"coming": ["../a"]}, "not a path inside"),
        ((parse_index,), {"coming": ["b"], "files": [FILE]}, "no other entries"),
    ],
)
def test_an_index_that_breaks_a_rule_is_refused(monkeypatch, parsers, fields, words):
    monkeypatch.setattr("validator.folder_index.INDEX_BYTES_MAX", 1_000)
    monkeypatch.setattr("validator.folder_index.INDEX_ENTRIES_MAX", 5)
    for parse in parsers:
        with pytest.raises(BadIndex, match=words):
            parse(json.dumps({"version": 1, "origin": "o"} | fields).encode(), "site/")
