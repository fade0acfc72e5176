"""Which records are files."""

import pytest

from validator import Record
from validator.manifest import CHUNK_BYTES, FILE_TYPE, FileHasher, Manifest, manifest_of, parse_manifest

FILE = Manifest("a.txt", 3, "text/plain", "0" * 64)
WITHOUT_PAGE = Manifest("a.txt", CHUNK_BYTES + 1, "text/plain", "0" * 64)


@pytest.mark.parametrize(
    ("raw", "label", "manifest"),
    [
        (FILE.text(), f"type: {FILE_TYPE}\n", FILE),
        (FILE.text(), f"title: a\ntype: {FILE_TYPE}\n", FILE),
        (FILE.text().replace("}", ',"mode":4096}'), f"type: {FILE_TYPE}\n", FILE),
        (FILE.text(), "", None),
        (FILE.text(), "type: text/plain\n", None),
        (FILE.text(), f"title: {FILE_TYPE}\n", None),
        (FILE.text(), f"type: {FILE_TYPE}x\n", None),
        ("a text", f"type: {FILE_TYPE}\n", None),
        (WITHOUT_PAGE.text(), f"type: {FILE_TYPE}\n", None),
    ],
)
def test_a_file_needs_the_type_and_a_valid_manifest(raw, label, manifest):
    assert manifest_of(Record.of("a", raw, "", 1, label)) == manifest


@pytest.mark.parametrize("size", [0, CHUNK_BYTES, CHUNK_BYTES + 1])
def test_a_file_of_any_size_gets_a_valid_manifest(size):
    paged, whole = FileHasher(), FileHasher(paged=False)
    for hasher in (paged, whole):
        hasher.update(bytes(size))
        assert hasher.size == size
    assert parse_manifest(paged.manifest("a.txt", "text/plain").text()) is not None
