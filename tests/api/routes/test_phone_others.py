"""A phone connects to one node, and is told what that means."""

import json
from dataclasses import replace

import pytest

from api.access.grant import EVERYTHING
from api.routes import phone
from cluster.status import PeerView
from tests.api.live import live


@pytest.mark.parametrize(("read", "sees_others"), [(EVERYTHING.read, True), (("door/",), False)])
async def test_the_other_nodes_are_named_to_whoever_may_list_peers(monkeypatch, read, sees_others):
    monkeypatch.setattr(phone, "current_grant", lambda: replace(EVERYTHING, read=read))
    async with live(public_url="https://nas.example") as served:
        status = replace(served.node.cluster.status(), peers=[PeerView("ab" * 16, "cellar", "", "", "up")])
        monkeypatch.setattr(served.node.cluster, "status", lambda: status)
        answer = await (await served.get("/v1/phone")).answer()
    step = json.loads(answer.body)["steps"][-1]
    assert "this node only" in step["text"]
    assert step["literal"].startswith("dayfly notify add ")
    assert ("cellar" in step["text"]) == sees_others
