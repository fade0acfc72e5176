"""The status tells of a star that has outgrown its limits."""

from cluster.membership.hyparview import HyParView
from tests.api.access.endpoints import ADMIN, private_node


async def test_a_node_that_is_walled_in_warns(monkeypatch):
    async with private_node() as it:
        assert b"as a star" not in (await it.ask("GET /v1/status", ADMIN)).body
        monkeypatch.setattr(HyParView, "is_walled_in", True)
        assert b"at most 5 links" in (await it.ask("GET /v1/status", ADMIN)).body
