"""The seeds of tests with random faults.

`SEEDS=500` in the environment runs so many of each such test, and `SEEDS=500-599` runs that range.
`scripts/simulate.py --all` finds each test in tests/sim that has one case for each of these seeds.
"""

import os


def parse_seeds(text):
    """Parse `COUNT` or `FROM-TO`, inclusive. Raises ValueError."""
    first, dash, last = text.partition("-")
    return range(int(first), int(last) + 1) if dash else range(int(first))


def seeds(count, quick=None):
    """Return `count` seeds for `parametrize`. With `quick`, all after so many are heavy."""
    import pytest  # scripts/simulate.py imports this module, and must run without the test tools.

    numbers = list(parse_seeds(os.environ.get("SEEDS", str(count))))
    if quick is None:
        return numbers
    return numbers[:quick] + [pytest.param(seed, marks=pytest.mark.heavy) for seed in numbers[quick:]]
