"""The pasted line, and invitations on a real peer port."""

from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest
import trio

from cluster.keys.certificate import Authority
from cluster.keys.cluster_key import ClusterKey
from cluster.keys.invitation import Invitation, InvitationBook, parse_invitation
from cluster.links import invitations as module
from cluster.links.connector import Connector
from cluster.links.encryption import LinkSecurity
from cluster.links.invitations import (
    VERSION,
    Guest,
    InvitationRefused,
    Invitations,
    InviterUnreachable,
    Reply,
    Welcome,
    accept_invitation,
)
from cluster.links.transport import LinkError, dial
from cluster.protocol.messages import Hello
from node.node import system_clock

KEY = ClusterKey(bytes(range(32)))
INVITATION = Invitation(("192.0.2.1:7946", "[2001:db8::1]:7946"), KEY)
LINE = INVITATION.line
WELCOME = Welcome("host", [KEY.line], {})


@pytest.mark.parametrize(
    "pasted",
    [
        LINE,
        f"  $ {LINE}\r\n",
        f"`{LINE}`.",
        f"Run this:\n\n> {LINE}\n\nThanks",
        f"{LINE[:70]}\n  {LINE[70:]}",
        LINE.replace('"', "\u201c"),
        LINE.removeprefix("dayfly join "),
    ],
)
def test_a_line_is_understood_as_people_paste_it(pasted):
    assert parse_invitation(pasted) == INVITATION


@pytest.mark.parametrize(
    ("pasted", "cause"),
    [
        ("", "not an invitation"),
        (LINE[:-4], "40 characters"),
        (LINE[:-2] + "!", "altered"),
        (LINE.replace(":7946", ""), "HOST:PORT"),
    ],
)
def test_a_damaged_line_is_explained_without_its_secret(pasted, cause):
    with pytest.raises(ValueError, match=cause) as error:
        parse_invitation(pasted)
    assert KEY.line[10:20] not in str(error.value)


@pytest.mark.parametrize(("now_s", "wall_ms"), [(600, 0), (0, 600_000)])
def test_either_clock_ends_an_invitation_after_ten_minutes(now_s, wall_ms):
    book = InvitationBook()
    book.issue([KEY], 9999, 0, 0)
    assert book.refusal(KEY.fingerprint, 599, 599_000) == ""
    assert "expired" in book.refusal(KEY.fingerprint, now_s, wall_ms)
    assert "expired" in book.refusal(KEY.fingerprint, 0, 0)


@asynccontextmanager
async def inviter():
    invitations, judge = Invitations(system_clock), Mock()
    security = LinkSecurity("dayfly", [KEY], lambda: system_clock().wall_ms)
    hello = Hello(**dict.fromkeys(Hello.__struct_fields__))
    connector = Connector(Mock(), lambda _: hello, judge, Mock(), security, invitations)
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    address = f"127.0.0.1:{listeners[0].socket.getsockname()[1]}"

    def invite():
        (key,) = invitations.issue(1, 600, lambda _: Reply(welcome=WELCOME))
        return Invitation((address,), key)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.serve_listeners, connector.accept, listeners)
        yield invite
        nursery.cancel_scope.cancel()
    judge.assert_not_called()  # nothing came near being a link


async def outcome(invitation):
    try:
        return (await accept_invitation(invitation, Guest(VERSION, "guest"), system_clock().wall_ms))[0]
    except (InvitationRefused, InviterUnreachable) as error:
        return str(error)


async def test_of_guests_at_the_same_time_only_one_is_welcome():
    """Whoever uses the real line first gets the key, and nobody after them."""
    outcomes = []

    async def guest():
        outcomes.append(await outcome(invitation))

    async with inviter() as invite:
        replaced, invitation = invite(), invite()
        assert "newer invitation" in await outcome(replaced)
        async with trio.open_nursery() as nursery:
            for _ in range(4):
                nursery.start_soon(guest)
    assert outcomes.count(WELCOME) == 1
    assert sum("already used, by guest" in str(each) for each in outcomes) == 3


async def test_the_cluster_key_is_no_invitation():
    async with inviter() as invite:
        assert "does not know" in await outcome(Invitation(invite().addresses, KEY))


@pytest.mark.parametrize("own", [KEY, ClusterKey(bytes(32))], ids=["member", "stranger"])
async def test_the_public_name_of_an_invitation_is_not_enough(own, monkeypatch):
    """The server name is visible on the network, so both sides must prove the secret by mutual TLS."""
    certificate = Authority(own, "dayfly").issue(system_clock().wall_ms, bytes(64))
    make_context = module.make_context

    def with_own(*given, dialled):
        return make_context(*(certificate if dialled else given[:2]), given[2], dialled=dialled)

    async with inviter() as invite:
        invitation = invite()
        with monkeypatch.context() as patch:
            patch.setattr(module, "make_context", with_own)
            assert "does not know" in await outcome(invitation)
        assert await outcome(invitation) == WELCOME


async def test_an_invitation_is_no_membership(monkeypatch):
    """An invitation has a TLS context of its own, without session tickets, and never becomes a link."""
    channel = module.TlsChannel
    monkeypatch.setattr(module, "TlsChannel", lambda context, dialled, **_: channel(context, dialled=dialled))
    async with inviter() as invite:
        invitation = invite()
        certificate = Authority(invitation.key, ".invite").issue(system_clock().wall_ms, bytes(64))
        context = module.make_context(*certificate, [Authority(KEY, "dayfly").certificate], dialled=True)
        monkeypatch.setattr(module, "make_context", lambda *_, **__: context)
        async with await dial(invitation.addresses[0]) as stream:
            talk = module._Talk(stream, invitation.key, 0, dialled=True)
            await talk.start()
            with pytest.raises(LinkError, match="our key is not in the peer's key file"):
                await talk.receive(Reply, 100)
