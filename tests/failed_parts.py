"""A pytest plugin: a test fails if a node's guard has caught an exception, unless it is marked `part_fails`.

Nodes in this process are observed directly. For the others, `Cluster.close` reads the logs.
"""

import traceback

import pytest

from eventbus.guard import Guard
from tests.processes import caught_failures


def pytest_configure(config):
    config.addinivalue_line("markers", "part_fails: a part of a node is expected to raise an exception")


@pytest.fixture(autouse=True)
def no_part_fails(request):
    note_failure = Guard.note_failure

    def note_and_keep(guard, part, error):
        caught_failures.append(f"{part}: {''.join(traceback.format_exception(error))}")
        note_failure(guard, part, error)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Guard, "note_failure", note_and_keep)
        yield
    first = caught_failures[:1]
    caught_failures.clear()
    if first and request.node.get_closest_marker("part_fails") is None:
        pytest.fail(f"a part of a node has failed in this test, or in a fixture before it: {first[0]}")
