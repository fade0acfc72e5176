"""Check how a story about members ends."""


def ends_with(house, *beginnings, forgotten=()):
    """Check the end, and that these are all notices, in any order."""
    house.promises.check_end(forgotten)
    said = sorted(house.said())
    assert len(said) == len(beginnings), said
    assert all(map(str.startswith, said, sorted(beginnings), strict=True)), said
