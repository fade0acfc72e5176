"""Which ids and paths belong to a folder."""

import pytest

from validator.folder_index import KEPT_BYTES, PATH_CHARS_MAX, is_inside, is_path

LONG = "a" * KEPT_BYTES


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
