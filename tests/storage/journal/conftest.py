"""Fixtures for the tests of the journal."""

import pytest

from storage import StoreLimits
from tests.storage.journals import FEW_RECORDS_BYTES


@pytest.fixture(
    params=[StoreLimits(), StoreLimits(memory_bytes=FEW_RECORDS_BYTES)], ids=["in memory", "evicting"]
)
def any_memory(request, monkeypatch):
    """Run a test twice: `open_journal` keeps all records in memory, or only a few. Return those bytes."""
    monkeypatch.setattr("tests.storage.journals.DEFAULT_LIMITS", request.param)
    return request.param.memory_bytes
