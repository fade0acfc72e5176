"""A cluster key that has been removed lets nobody in, and does not come back."""

import pytest

from api.routes.admin import InviteError
from cluster.keys.invitation import parse_invitation
from cluster.links import connector
from cluster.links.invitations import VERSION, Guest, InvitationRefused, accept_invitation
from dayfly.running.members import Members
from node.schema.admin import InviteRequest, RekeyRequest
from storage.data_dir import replace_file
from tests.cluster.channels import KEY, OTHER_KEY
from tests.cluster.peer import config, running, until

OLD = ("key", KEY.line)


async def test_a_link_ends_with_its_key():
    async with running(config(OLD)) as node, running(config(OLD, ("join", node.peer_address))):
        await until(lambda: node.cluster.links, "they are linked")
        node.cluster.use_keys([OTHER_KEY])
        await until(lambda: not node.cluster.links, "the link has ended")


async def test_an_invitation_ends_with_its_key():
    async with running(config(OLD)) as node:
        invitation = parse_invitation(Members(node).invite(InviteRequest()).line)
        node.cluster.use_keys([OTHER_KEY])
        with pytest.raises(InvitationRefused, match="key has changed"):
            await accept_invitation(invitation, Guest(VERSION, "guest"), node.wall_ms())


async def test_a_key_that_is_removed_during_a_handshake_makes_no_link(monkeypatch):
    shake_hands = connector.shake_hands

    async def shake_hands_and_remove_key(*given, dialled, **more):
        result = await shake_hands(*given, dialled=dialled, **more)
        if dialled:
            node.cluster.use_keys([OTHER_KEY])
        return result

    def errors():
        return " ".join(peer.error for peer in node.cluster.status().peers)

    monkeypatch.setattr(connector, "shake_hands", shake_hands_and_remove_key)
    async with running(config(OLD)) as removed, running(config(OLD)) as node:
        node.cluster.dial_now(removed.peer_address)
        await until(lambda: node.cluster.links or errors(), "the dial has ended")
        assert not node.cluster.links


@pytest.mark.parametrize(("cluster", "refusal"), [("peer-test", "has retired"), ("other", "change clusters")])
async def test_a_member_takes_no_key_that_it_has_retired_or_of_another_cluster(tmp_path, cluster, refusal):
    replace_file(tmp_path / "key", KEY.line.encode())
    async with (
        running(config(OLD, ("cluster", cluster))) as inviter,
        running(config(("key_file", str(tmp_path / "key")))) as node,
    ):
        key = (await Members(node).rekey(RekeyRequest())).key
        line = Members(inviter).invite(InviteRequest(rekey=True)).line
        with pytest.raises(InviteError, match=refusal):
            await Members(node).rekey(RekeyRequest(invitation=line))
        assert node.cluster.security.accepted == [key]
