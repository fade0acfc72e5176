"""A node without a name gets one that people can say. With a data directory, it keeps this name."""

import re
from pathlib import Path

import pytest

from node.data.saved_name import name_of_host, saved_name
from node.names.new_name import new_name


@pytest.mark.heavy
def test_a_name_is_two_words() -> None:
    """The same random bytes always give the same name, and others nearly always another."""
    names = [new_name(number.to_bytes(8)) for number in range(16_000)]
    assert all(re.fullmatch("[a-z]{2,8}-[a-z]{2,8}", name) for name in names)
    assert len(set(names)) == len(names)
    assert new_name(b"\xff" * 16) == new_name(b"\xff" * 8)


def test_a_name_is_kept_in_the_data_directory(tmp_path: Path) -> None:
    """The user can change the saved name. A damaged one is replaced."""
    assert saved_name(tmp_path, "calm-otter") == "calm-otter"
    assert saved_name(tmp_path, "other") == "calm-otter"
    (tmp_path / "name.txt").write_text("küche\n")
    assert saved_name(tmp_path, "other") == "küche"
    for damaged in (b"", b"\x1b[31m", b"x" * 65, b"\xff"):
        (tmp_path / "name.txt").write_bytes(damaged)
        assert saved_name(tmp_path, "next") == "next"
        assert (tmp_path / "name.txt").read_text() == "next\n"


def test_without_a_data_directory_or_on_a_full_disk_the_name_is_new(tmp_path: Path) -> None:
    """A name that cannot be saved is no reason not to start."""
    assert saved_name(None, "a-b") == saved_name(tmp_path / "none", "a-b") == "a-b"


def test_the_name_of_a_host_tells_its_nodes_apart() -> None:
    assert (name_of_host("desk.example", 8080), name_of_host("desk", 8081)) == ("desk", "desk-8081")
    assert len(name_of_host("x" * 64, 65535)) == 64
    useless = [("localhost.localdomain", 8080), ("", 8080), ("10.0.0.1", 8080), ("a\n", 8080), ("desk", 0)]
    assert {name_of_host(*each) for each in useless} == {""}
