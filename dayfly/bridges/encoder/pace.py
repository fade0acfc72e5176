"""How many messages the command takes from the broker, and when it renews one.

A message in hand returns to its queue at each `consumer_timeout`, and must be renewed before a quorum queue
drops it. Its copy is at the queue's end, so its encoding may expire unused. A message in the queue does not
age like that. So the command takes only as many as keep the encoders busy.
"""

from collections.abc import Collection
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

# The broker keeps further messages, for later or for another command.
IN_HAND_MAX: Final = 16

# While this many messages wait for their turn, the command takes no further one.
LOOKAHEAD: Final = 2

# Each copy to a bucket holds up to three parts in memory.
COPIES_MAX: Final = 3

# A healthy message with this many returns shows that encodings are long. One video in line is then enough.
_RETURNS_OF_LONG_VIDEOS: Final = 2

# A message is renewed after this many returns. From RabbitMQ 4.0 on, a quorum queue allows 20 by default.
RETURNS_MAX: Final = 10

# A message that waits for disk space is renewed sooner, so that it has returns left for its encoding.
RETURNS_WITHOUT_SPACE_MAX: Final = 4


class Wait(Enum):
    """What a message in hand waits for."""

    TURN = auto()  # It has just been taken, or its video lacks only a free encoder.
    DOWNLOAD = auto()  # Its video is on the way from the bucket to the cluster.
    ENCODING = auto()  # A node encodes its video.
    SPACE = auto()  # Its video does not fit into the cluster yet. That of a later message may.
    OTHER = auto()  # It is being answered, or has trouble that a later message may not have.


@dataclass
class Message:
    """A message in hand. Its own thread writes `waits_for`, and the connection's thread reads it."""

    body: bytes
    waits_for: Wait = Wait.TURN
    returns: int = 0


def wants_more(in_hand: Collection[Message]) -> bool:
    """Return whether the command should take another message now."""
    healthy = [message for message in in_hand if message.waits_for not in (Wait.SPACE, Wait.OTHER)]
    in_line = [message for message in healthy if message.waits_for is not Wait.ENCODING]
    if any(message.returns >= _RETURNS_OF_LONG_VIDEOS for message in healthy):
        lookahead = 1
    elif all(message.waits_for is Wait.DOWNLOAD for message in in_line):
        lookahead = COPIES_MAX  # No video is ready for an encoder, so a clip may pass the slow downloads.
    else:
        lookahead = LOOKAHEAD
    return len(in_hand) < IN_HAND_MAX and len(in_line) < lookahead


def needs_renewal(message: Message, last_returned: Collection[Message]) -> bool:
    """Return whether to renew a message. `last_returned` were in hand when the last consumer ended."""
    if any(each.body == message.body and each.waits_for is Wait.SPACE for each in last_returned):
        return message.returns >= RETURNS_WITHOUT_SPACE_MAX
    return message.returns >= RETURNS_MAX
