"""The seeds of tests with random faults. `SEEDS=500` in the environment runs so many of each such test."""

import os

import pytest


def seeds(count, quick=None):
    """Return `count` seeds for `parametrize`. With `quick`, all after so many are heavy."""
    numbers = list(range(int(os.environ.get("SEEDS", count))))
    if quick is None:
        return numbers
    return numbers[:quick] + [pytest.param(seed, marks=pytest.mark.heavy) for seed in numbers[quick:]]
