"""When a node logs that it has no peers."""

import pytest
import trio
from structlog.testing import capture_logs

from cluster.links.link_log import LinkLog


async def warned_at(seconds):
    """Return the seconds with a warning. `seconds` has a dash for each one without a link."""
    link_log = LinkLog()
    warned = []
    for second, state in enumerate(seconds):
        with capture_logs() as logs:
            link_log.isolation(isolated=state == "-")
        if logs:
            warned.append(second)
        await trio.sleep(1)
    return warned


@pytest.mark.parametrize(
    ("seconds", "expected"),
    [
        pytest.param("+-+++++++", [], id="a laptop wakes and links again"),
        pytest.param("+---+---+---+", [], id="short gaps do not add up"),
        pytest.param("+" + "-" * 200, [6], id="one long outage"),
        pytest.param("-" * 10 + "+" + "-" * 100, [5, 65], id="a second outage within a minute"),
    ],
)
async def test_only_a_lasting_isolation_is_logged(seconds, expected, autojump_clock):
    assert await warned_at(seconds) == expected
