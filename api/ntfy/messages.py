"""Convert records to events for ntfy clients, as JSON lines, server-sent events, text or WebSocket frames.

Only ntfy's own event types are sent, because clients fail on unknown types.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Final, Literal

import msgspec

from api.access.topics import is_name
from api.feeds.encodings import FeedEvent, RecordView, RetractedEvent, text_frame
from api.http.reply import media_type
from api.ntfy.actions import read_actions
from api.ntfy.message_id import id_of, make_id, tombstone_id
from api.ntfy.posting import BINARY, is_uncached
from api.ntfy.series import Series
from node.inputs.priority import priority_level

Form = Literal["json", "sse", "raw", "ws"]

_ENDS: Final = {"clear": "message_clear", "delete": "message_delete"}


class ActionView(msgspec.Struct, frozen=True, omit_defaults=True):
    """A button of a notification. docs.ntfy.sh describes its fields."""

    id: str
    action: str
    label: str
    clear: bool
    url: str | None = None
    method: str | None = None
    headers: dict[str, str] | None = None
    body: str | None = None
    intent: str | None = None
    extras: dict[str, str] | None = None
    value: str | None = None


class Message(msgspec.Struct, frozen=True, omit_defaults=True):
    """An event in the format of the notification service ntfy. `time` and `expires` are Unix seconds.

    Attributes:
        event: `message` is a notification. `message_clear` and `message_delete` remove the notification that
            `sequence_id` names. `open` and `keepalive` only show that the connection works.
    """

    id: str
    time: int
    event: str
    topic: str
    expires: int = 0
    sequence_id: str = ""
    title: str = ""
    message: str = ""
    priority: int = 0
    tags: tuple[str, ...] = ()
    click: str = ""
    icon: str = ""
    actions: tuple[ActionView, ...] = ()
    content_type: str = ""
    encoding: str = ""


_encode = msgspec.json.Encoder().encode


def message_of(record: RecordView) -> Message:
    """Convert a record to an ntfy message. Its topic is empty if the record belongs to no topic."""
    topic, _, last = record.id.rpartition("/")
    attributes = record.attributes
    id = id_of(record.id, record.time_stamp, record.digest)
    ends = _ENDS.get(attributes.get("ends", ""))
    # With a name, the notification disappears from phones when the record is retracted.
    series = attributes.get("series") or (_name_of(last) if last != id else "")
    if ends is not None:
        return Message(id, record.time_stamp // 1000, ends, topic, record.expires_at // 1000, series)
    priority, kind = attributes.get("priority", ""), attributes.get("type", "")
    return Message(
        id,
        record.time_stamp // 1000,
        "message",
        topic,
        record.expires_at // 1000,
        series,
        attributes.get("title", ""),
        record.raw,
        priority_level(priority) or 0,
        tuple(filter(None, [tag.strip() for tag in attributes.get("tags", "").split(",")])),
        attributes.get("click", ""),
        attributes.get("icon", ""),
        tuple(
            ActionView(str(number), **msgspec.structs.asdict(action))
            for number, action in enumerate(read_actions(attributes.get("actions", "")), 1)
        ),
        "text/markdown" if media_type(kind) == "text/markdown" else "",
        "base64" if kind == BINARY else "",
    )


def _name_of(last: str) -> str:
    """Return the sequence id for the last part of a record's id, which may be no valid one."""
    return last if is_name(last) else sha256(last.encode()).hexdigest()[:32]


@dataclass(frozen=True, slots=True)
class Filter:
    """A message must have one of the `priorities` and all `tags`. An empty field matches every message."""

    id: str = ""
    message: str = ""
    title: str = ""
    priorities: frozenset[int] = frozenset()
    tags: frozenset[str] = frozenset()

    def passes(self, message: Message) -> bool:
        return (
            self.id in ("", message.id)
            and self.message in ("", message.message)
            and self.title in ("", message.title)
            and (not self.priorities or (message.priority or 3) in self.priorities)
            and self.tags.issubset(message.tags)
        )


@dataclass(frozen=True, slots=True)
class MessageEncoding:
    """The feed `Encoding` for a subscription to `topics`."""

    form: Form
    topics: tuple[str, ...]
    wanted: Filter = Filter()
    series: Series | None = field(default=None, repr=False)
    polls: bool = False

    @property
    def prefixes(self) -> tuple[str, ...]:
        return tuple(f"{topic}/" for topic in self.topics)

    def encode(self, events: Iterable[FeedEvent]) -> bytes:
        """Encode records and retractions, and skip all other events."""
        messages = [
            self._message(event) for event in events if isinstance(event, RecordView | RetractedEvent)
        ]
        wanted = [m for m in messages if m is not None and m.topic in self.topics and self.wanted.passes(m)]
        return b"".join([self._one(message) for message in wanted])

    def control_event(self, event: Literal["open", "keepalive"], time_ms: int) -> bytes:
        message = Message(make_id(time_ms, 0), time_ms // 1000, event, ",".join(self.topics))
        if self.form == "sse":
            return b"event: %b\ndata: %b\n\n" % (event.encode(), _encode(message))
        return self._one(message)

    def _message(self, event: RecordView | RetractedEvent) -> Message | None:
        """Convert an event. Return None if it is not wanted, or would remove a later notification."""
        time_stamp = event.time_stamp
        if isinstance(event, RecordView):
            message = message_of(event)
            if self.polls and is_uncached(event.id, message.id, event.attributes):
                return None
        else:
            topic, _, last = event.id.rpartition("/")
            id, note = tombstone_id(event.id, time_stamp), self.series and self.series.of_retracted(event.id)
            time_stamp, name = note or (time_stamp, _name_of(last))
            message = Message(id, event.time_stamp // 1000, "message_delete", topic, sequence_id=name)
        if message.event == "message" or self.series is None:
            return message
        return None if self.series.has_later(message.topic, message.sequence_id, time_stamp) else message

    def _one(self, message: Message) -> bytes:
        if self.form == "raw":
            return " ".join(message.message.split("\n")).encode() + b"\n"
        data = _encode(message)
        if self.form == "ws":
            return text_frame(data)
        # Without a line `event:`, browsers call `onmessage`, which clients of ntfy use. The id lets a browser
        # continue after an interruption.
        return data + b"\n" if self.form == "json" else b"id: %b\ndata: %b\n\n" % (message.id.encode(), data)
