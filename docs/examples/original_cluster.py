"""Join Dayfly and the original gossip system (TenzT/DistributedBroadcastSystem) into one cluster.

    python docs/examples/original_cluster.py http://127.0.0.1:8080

This program is a client of Dayfly and a libp2p peer of the original's nodes. It needs an environment with
Dayfly and py-libp2p; see docs/reference/legacy.md.

If the original receives a record that is older than 24 hours, it keeps and repeats that record for ever. A
simple bridge would post it to Dayfly again every day. So this one follows four rules:

- A record of the original is posted with its remaining time as `ttl`, rounded up to whole seconds. Its
  `time_stamp` in Dayfly is the time of that post.
- It is not posted if it has less than 10 s to live. If it is stamped 10 s or more in the future, it waits.
- A record of Dayfly is sent with a time stamp 24 hours before its end, so a short `ttl` works on both sides.
- It is not sent if it has less than a minute to live, because clocks may differ by that much.

Limits:

- Only the id, the text and the end of a record cross. Titles and the bytes of files do not.
- A text that is retracted in Dayfly stays in the original. It does not return to Dayfly.
- A text of more than about 770 kB stays in Dayfly, and a record that Dayfly refuses stays in the original. If
  both sides have different texts under one id, Dayfly keeps its own. These cases are logged.
- Records can arrive late and in another order, because libp2p drops messages in a burst. Both sides repeat
  them every 20 seconds.
- If one side loses all its records, it gets them again after about five minutes.
- A node of the original has a new address after each start, so `--peer` must then change too.
"""

# Dayfly does not depend on py-libp2p. Only the functions that need it import it, so the rest works without.

import argparse
import hashlib
import logging
import math
import os
import re
import sys
import time
from typing import Any

import msgspec
import trio
from cachetools import TTLCache

from dayfly import BadOption, Client, NodeRefused, NodeUnreachable, ReceivedRecord, TrioClient

TOPIC = "distributed-broadcast-system"
ONE_RECORD = 1  # the only type of message that the original sends
MESSAGE_BYTES_MAX = 1_040_000  # libp2p allows 1 MiB, including its own headers
LIFE_S = 24 * 3600
TTL_S_MIN = 10  # Dayfly refuses a shorter life
SEND_S_MIN = 60  # the original never deletes a record that has expired on the way
REPEAT_S = 20
DISCOVER_S = 10

# Python's zeroconf refuses the name `dbs-network`, so we write the question ourselves (RFC 6762): a header,
# the name, the type PTR, and the class with the bit that asks for a direct answer.
MDNS_QUESTION = bytes.fromhex("0000 0000 0001 0000 0000 0000") + b"\x0bdbs-network\x05local\0\0\x0c\x80\x01"
MDNS_GROUP = ("224.0.0.251", 5353)

log = logging.getLogger("original")


class Envelope(msgspec.Struct, rename="pascal"):
    """A message of the original. In JSON, the payload is written in base64."""

    type: int
    payload: bytes


class OriginalRecord(msgspec.Struct):
    """The payload of a message. `time_stamp` is in Unix seconds."""

    id: str
    raw: str
    signature: str
    time_stamp: str


def md5(raw: str) -> str:
    """Return the signature that the original expects for a text."""
    return hashlib.md5(raw.encode(), usedforsecurity=False).hexdigest()


def read_message(message: bytes) -> OriginalRecord | None:
    """Return the record in a message of the original, or None if the message has no valid record."""
    try:
        envelope = msgspec.json.decode(message, type=Envelope)
        record = msgspec.json.decode(envelope.payload, type=OriginalRecord)
    except (ValueError, RecursionError):
        return None
    complete = envelope.type == ONE_RECORD and record.id and re.fullmatch("[0-9]{1,18}", record.time_stamp)
    return record if complete and record.signature.lower() == md5(record.raw) else None


def ttl_for(record: OriginalRecord, now_s: float) -> int | None:
    """Return how many seconds a record of the original lives in Dayfly, or None if we must not post it now.

    The original can repeat an expired record for ever. Only the time stamp decides here, so such a record
    stays out after a restart, too. A record from the future must wait, or it would get a second life.
    """
    left_s = math.ceil(int(record.time_stamp) + LIFE_S - now_s)
    return min(left_s, LIFE_S) if TTL_S_MIN <= left_s < LIFE_S + TTL_S_MIN else None


def write_message(record: ReceivedRecord, now_s: float) -> bytes | None:
    """Return the message for a record of Dayfly, or None if the record is too large or expires too soon.

    The original has no ttl. So the time stamp is 24 hours before the record's end, whenever it was posted.
    """
    end_s = record.expires_at // 1000
    payload = OriginalRecord(record.id, record.raw, md5(record.raw), str(end_s - LIFE_S))
    message = msgspec.json.encode(Envelope(ONE_RECORD, msgspec.json.encode(payload)))
    return message if end_s - now_s >= SEND_S_MIN and len(message) <= MESSAGE_BYTES_MAX else None


def addresses_in(answer: bytes, sender: str) -> list[str]:
    """Return the TCP addresses in an mDNS answer that have the IP address of its sender.

    A peer also names addresses such as 127.0.0.1. If one fails, py-libp2p avoids the peer for a minute.
    """
    prefix = re.escape(f"dnsaddr=/ip4/{sender}/tcp/".encode())
    starts = [found.start() for found in re.finditer(prefix, answer)]
    # The byte before each text is its length.
    texts = [answer[start : start + answer[start - 1]].decode(errors="replace") for start in starts]
    return [text.removeprefix("dnsaddr=") for text in texts]


class Bridge:
    """Carries records in both directions. `pubsub` is the gossip service of py-libp2p."""

    def __init__(self, client: TrioClient, pubsub: Any) -> None:
        self._client = client
        self._pubsub = pubsub
        # Ids that need no work. We forget them after five minutes, to refill a side that lost its records.
        self._done: TTLCache[str, bool] = TTLCache[str, bool](maxsize=100_000, ttl=300)
        self._arrive, self._arrived = trio.open_memory_channel[OriginalRecord](5000)

    async def listen(self) -> None:
        """Queue the records of the original. py-libp2p itself keeps only 32 messages and drops the rest."""
        async for message in await self._pubsub.subscribe(TOPIC):
            if message.from_id != self._pubsub.my_id.to_bytes() and (record := read_message(message.data)):
                await self._arrive.send(record)

    async def post_arrived(self) -> None:
        """Post the queued records to Dayfly. If Dayfly is down or busy, a later repetition gets through."""
        async for record in self._arrived:
            if record.id in self._done or ttl_for(record, time.time()) is None:
                continue
            self._done[record.id] = True
            try:
                await self._post(record)
            except (NodeRefused, NodeUnreachable) as error:
                log.warning("cannot post %r: %s", record.id, error)
                if isinstance(error, NodeUnreachable) or error.status not in (400, 409, 410, 413):
                    self._done.pop(record.id, None)

    async def _post(self, record: OriginalRecord) -> None:
        # Ask first. A second post would have a shorter ttl, and the node would count that as a conflict.
        if held := await self._client.get(record.id):
            if held.raw != record.raw:
                log.warning("Dayfly has another text with the id %r, and keeps it", record.id)
        elif ttl := ttl_for(record, time.time()):
            await self._client.post(record.raw, id=record.id, ttl=ttl)

    async def send_new(self) -> None:
        """Send each new record of Dayfly immediately."""
        with self._client.watch() as records:
            async for record in records:
                await self._send(record)

    async def send_missing(self) -> None:
        """Send each record again until the original repeats it. libp2p has no other acknowledgement."""
        while True:
            await trio.sleep(REPEAT_S)
            try:
                async for record in self._client.list():
                    await self._send(record)
            except (NodeRefused, NodeUnreachable) as error:
                log.warning("cannot list the records of Dayfly: %s", error)

    async def _send(self, record: ReceivedRecord) -> None:
        if record.id in self._done or not self._pubsub.peer_topics.get(TOPIC):
            return
        if message := write_message(record, time.time()):
            await self._pubsub.publish(TOPIC, message)
            await trio.sleep(0.01)  # libp2p drops most messages of a burst
        else:
            log.warning("%r stays in Dayfly: it is too large, or it expires within a minute", record.id)
            self._done[record.id] = True


async def discover() -> set[str]:
    """Ask the local network for nodes of the original. Return the addresses that arrive within a second."""
    addresses = set[str]()
    with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as udp, trio.move_on_after(1):
        try:
            await udp.sendto(MDNS_QUESTION, MDNS_GROUP)
            while True:
                answer, (sender, _) = await udp.recvfrom(9000)
                addresses.update(addresses_in(answer, sender))
        except OSError as error:
            log.warning("mDNS does not work here (%s); name a node of the original with --peer", error)
    return addresses


async def connect(host: Any, address: str) -> None:
    """Connect to a node of the original, unless we are connected to it."""
    from libp2p.peer.peerinfo import info_from_p2p_addr
    from multiaddr import Multiaddr

    try:
        peer = info_from_p2p_addr(Multiaddr(address))
        if peer.peer_id not in host.get_connected_peers():
            with trio.fail_after(DISCOVER_S):
                await host.connect(peer)
            log.info("connected to %s", address)
    except Exception as error:  # anybody can send us an address, and the errors have no common class
        log.warning("cannot connect to %r: %r", address, error)


async def run(client: TrioClient, peers: list[str]) -> None:
    """Start a libp2p peer and the bridge, and keep looking for nodes of the original."""
    from libp2p import new_host
    from libp2p.pubsub.gossipsub import PROTOCOL_ID_V11, GossipSub
    from libp2p.pubsub.pubsub import Pubsub
    from libp2p.tools.anyio_service import background_trio_service as running

    host = new_host()
    # The defaults are a heartbeat every two minutes, and at most ten messages a second.
    gossip = GossipSub(
        [PROTOCOL_ID_V11],
        degree=6,
        degree_low=5,
        degree_high=12,
        heartbeat_interval=1,
        spam_protection_enabled=False,
    )
    pubsub = Pubsub(host, gossip)
    bridge = Bridge(client, pubsub)
    async with host.run(listen_addrs=[]), running(pubsub), running(gossip), trio.open_nursery() as tasks:
        await pubsub.wait_until_ready()
        for task in (bridge.listen, bridge.post_arrived, bridge.send_new, bridge.send_missing):
            tasks.start_soon(task)
        while True:
            for address in peers or await discover():
                await connect(host, address)
            await trio.sleep(DISCOVER_S)


def main() -> None:
    """Read the command line, check the settings of the Dayfly node, and run until Ctrl-C."""
    parser = argparse.ArgumentParser(description="Join Dayfly and the original gossip system.")
    parser.add_argument("nodes", nargs="+", help="URLs of Dayfly nodes")
    parser.add_argument("--peer", action="append", default=[], help="use /ip4/…/tcp/…/p2p/… instead of mDNS")
    parser.add_argument("--open", action="store_true", help="run even if Dayfly has a key or a password")
    options = parser.parse_args()
    token = os.environ.get("DAYFLY_TOKEN", "")
    node = Client(*options.nodes, token=token).show("/v1/node")
    if (life_s := node["limits"]["ttl_ms"] // 1000) != LIFE_S:
        sys.exit(f"records live {life_s} s in Dayfly but 24 h in the original; start Dayfly with --ttl 24h")
    if (node["links"] != "open" or "protected" in node["access"].values()) and not options.open:
        sys.exit("Dayfly is protected, but anybody can read and post in the original; allow that with --open")
    logging.basicConfig(format="%(asctime)s %(message)s")
    log.setLevel(logging.INFO)
    trio.run(run, TrioClient(*options.nodes, token=token), options.peer)


if __name__ == "__main__":
    try:
        main()
    except* KeyboardInterrupt:
        sys.exit(130)
    except* (BadOption, NodeRefused, NodeUnreachable) as errors:
        sys.exit(str(errors.exceptions[0]))
