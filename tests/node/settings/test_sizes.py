import pytest

from node.settings.values import size_bytes


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("50G", 50 << 30),
        ("512Mi", 512 << 20),
        ("50gb", 50 * 10**9),
        ("500KB", 500_000),
        ("1.5GB", 1_500_000_000),
        ("4.1 MB", 4_100_000),
        (" 1000 ", 1000),
        ("999999999999TB", 999_999_999_999 * 10**12),
    ],
)
def test_a_size_is_read_as_people_type_it(text, size):
    assert size_bytes(text) == size


@pytest.mark.parametrize("text", ["1.5", "1,5GB", "1e3", "5iB", "5 gigs", "", "9" * 13])
def test_what_is_no_size_is_refused(text):
    with pytest.raises(ValueError, match="is not a size"):
        size_bytes(text)
