"""A handshake may take long, and strangers cannot use that against a peer."""

import sys
from contextlib import ExitStack

import pytest
import trio

from cluster.links.slots import HANDSHAKES_MAX, HANDSHAKES_PER_ADDRESS_MAX, Slots
from cluster.membership.peers import LOCAL_RTT_S_MAX
from cluster.protocol.messages import Hello, Ready
from tests.cluster.peer import ScriptedPeer, config, hello, running, until


async def test_the_oldest_stranger_yields_to_a_peer():
    async with running(config()) as node:
        slow = await ScriptedPeer.connect(node)
        await slow.send(hello(node, 1))
        assert isinstance(await slow.receive(), Hello)
        for _ in range(HANDSHAKES_PER_ADDRESS_MAX):
            await ScriptedPeer.connect(node)
        await until(lambda: node.cluster.status().totals["handshakes_refused_total"] == 1, "one has yielded")

        await (await ScriptedPeer.connect(node)).link(node, 2)
        await slow.send(Ready())

        await until(lambda: len(node.cluster.links) == 2, "both peers are linked")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells TCP's round trip")
async def test_a_busy_peer_nearby_is_not_taken_for_a_far_one():
    async with running(config()) as node:
        busy = await ScriptedPeer.connect(node)
        await busy.send(hello(node, 1))
        assert isinstance(await busy.receive(), Hello)
        await trio.sleep(0.1)
        await busy.send(Ready())
        await until(lambda: node.cluster.links, "the peer is linked")

        (peer,) = node.cluster.engine.membership.peers.values()
        assert peer.least_rtt_s < LOCAL_RTT_S_MAX < peer.least_answer_s


async def test_a_full_table_costs_the_address_with_the_most_handshakes():
    slots = Slots()
    addresses = ["peer", *(f"stranger {n % 5}" for n in range(HANDSHAKES_MAX))]
    with ExitStack() as held:
        taken = [held.enter_context(slots.take(address)) for address in addresses]

        assert [slot for slot in taken if slot.scope.cancel_called] == [taken[1]]


async def test_all_sites_of_a_server_can_shake_hands_at_once():
    slots = Slots()
    with ExitStack() as held:
        taken = [held.enter_context(slots.take(f"site {n}")) for n in range(120)]

        assert not any(slot.scope.cancel_called for slot in taken)


async def test_an_overdue_dial_is_repeated_and_can_still_become_the_only_link(monkeypatch):
    monkeypatch.setattr("cluster.links.connector.DIAL_S", 0.05)
    [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
    join = f"127.0.0.1:{listener.socket.getsockname()[1]}"
    async with listener, running(config(("join", join))) as node:
        first, second = ScriptedPeer(await listener.accept()), ScriptedPeer(await listener.accept())
        assert isinstance(await first.receive(), Hello)
        assert isinstance(await second.receive(), Hello)

        await first.send(hello(node))

        assert await first.receive() == Ready()
        assert await second.receive() is None
        assert len(node.cluster.links) == 1
