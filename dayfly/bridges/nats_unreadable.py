"""Get a consumer past messages whose subject is not UTF-8.

NATS allows such subjects, but nats-py stops reading its connection at one, and again at each redelivery.
The messages behind it arrive only when the stream delivers them again.
JetStream's API returns the same message as JSON, with U+FFFD in place of each invalid byte.
"""

from collections.abc import AsyncIterator
from datetime import datetime, timedelta
from typing import Final

import msgspec
from nats.aio.client import Client

from dayfly.bridges.nats_connection import ANSWER_S
from dayfly.bridges.sink import BridgeError

# The leaders of the stream and of the consumer can be different servers.
_CLOCK_SKEW: Final = timedelta(minutes=1)


class _Stored(msgspec.Struct):
    seq: int
    subject: str
    time: datetime


class _Answer(msgspec.Struct):
    message: _Stored | None = None
    error: dict[str, object] = {}


async def give_up_unreadable(client: Client, stream: str, consumer: str) -> AsyncIterator[tuple[int, str]]:
    """End the redelivery of such messages, and yield the sequence number and the subject of each.

    A later call yields a message again while an older one is unacknowledged.
    """
    info = await client.jetstream(timeout=ANSWER_S).consumer_info(stream, consumer)
    assert info.ack_floor is not None
    assert info.delivered is not None
    floor_seq, last_seq = info.ack_floor.stream_seq, info.delivered.stream_seq
    if not floor_seq:  # A new consumer has no floor, however long the stream's history is.
        floor_seq = await _last_before(client, stream, info.created - _CLOCK_SKEW, last_seq)
    for wanted in info.config.filter_subjects or [">"]:
        seq = floor_seq
        while (stored := await _next_message(client, stream, wanted, seq)) and stored.seq <= last_seq:
            seq, subject = stored.seq, stored.subject
            # If the publisher has sent U+FFFD itself, the server finds the message under this subject.
            if "\ufffd" in subject and await _next_message(client, stream, subject, seq - 1) != stored:
                yield seq, subject
                # Of the numbers in this subject, the server needs only the stream's sequence number.
                await client.request(f"$JS.ACK.{stream}.{consumer}.1.{seq}.0.0.0", b"+TERM", ANSWER_S)


async def _last_before(client: Client, stream: str, time: datetime, last_seq: int) -> int:
    """Return the sequence number of the last message that was stored before `time`, by bisection."""
    low, high = 0, last_seq
    while low < high:
        middle = (low + high) // 2
        stored = await _next_message(client, stream, ">", middle)
        if stored is not None and stored.time < time:
            low = stored.seq
        else:
            high = middle
    return low


async def _next_message(client: Client, stream: str, subject: str, after_seq: int) -> _Stored | None:
    request = msgspec.json.encode({"seq": after_seq + 1, "next_by_subj": subject})
    reply = await client.request(f"$JS.API.STREAM.MSG.GET.{stream}", request, ANSWER_S)
    answer = msgspec.json.decode(reply.data, type=_Answer)
    if answer.error and answer.error.get("code") != 404:
        raise BridgeError(f"the stream {stream} cannot be read ({answer.error.get('description')})")
    return answer.message
