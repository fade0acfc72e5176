import pytest

from node.names.prefixes import common_prefix


@pytest.mark.parametrize(
    ("texts", "shared"),
    [
        (["hosts/1/", "hosts/12/", "hosts/13/"], "hosts/1"),
        (["a/x/", "b/x/"], ""),
        (["a/b", "a/"], "a/"),
        (["a/b"], "a/b"),
        ([], ""),
    ],
)
def test_the_common_prefix_ends_at_the_first_difference(texts, shared):
    assert common_prefix(texts) == shared
