"""Turn records into the events that clients of ntfy receive."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.apps.ntfy.message_id import CHOSEN_MS_MAX, id_of, is_id, make_id, time_of
from api.apps.ntfy.messages import Filter, Form, MessageEncoding
from api.apps.ntfy.posting import BINARY
from api.feeds.encodings import ExpiredEvent, RecordEvent, RetractedEvent
from validator.attributes import REDIS_BINARY

T0 = 1_797_492_773_123
DIGEST = "ff" * 32
ID = make_id(T0, 0xFFFFFFFF)


def event(id: str = "alerts/1", raw: str = "text", **attributes: str) -> RecordEvent:
    """Return the event for a new record."""
    return RecordEvent(id, raw, "", T0, T0 + 60_000, DIGEST, len(raw), "", attributes)


def shown(*events: RecordEvent | RetractedEvent, topics: str = "alerts") -> list[dict[str, Any]]:
    """Return what a client receives that follows some topics."""
    lines = MessageEncoding("json", tuple(topics.split(","))).encode(events)
    return [json.loads(line) for line in lines.splitlines()]


def test_a_full_record_becomes_a_full_message() -> None:
    """Times are in seconds, and the priority is a number. A phone needs an id for each action."""
    full = event(
        title="Disk full",
        priority="high",
        tags="warning, disk",
        click="https://a.b",
        icon="https://a.b/c.png",
        series="disk",
        type="text/markdown",
        actions='[{"action":"view","label":"Open","url":"https://a.b"}]',
    )
    assert shown(full) == [
        {
            "id": ID,
            "time": T0 // 1000,
            "event": "message",
            "topic": "alerts",
            "expires": T0 // 1000 + 60,
            "sequence_id": "disk",
            "title": "Disk full",
            "message": "text",
            "priority": 4,
            "tags": ["warning", "disk"],
            "click": "https://a.b",
            "icon": "https://a.b/c.png",
            "actions": [{"id": "1", "action": "view", "label": "Open", "clear": False, "url": "https://a.b"}],
            "content_type": "text/markdown",
        }
    ]


@pytest.mark.parametrize(
    ("attributes", "fields"),
    [
        ({}, {"message": "text", "sequence_id": "1"}),
        ({"type": BINARY}, {"message": "text", "encoding": "base64", "sequence_id": "1"}),
        ({"type": REDIS_BINARY}, {"message": "text", "encoding": "base64", "sequence_id": "1"}),
        ({"priority": "strange", "actions": "strange"}, {"message": "text", "sequence_id": "1"}),
        ({"series": "disk", "ends": "clear"}, {"event": "message_clear", "sequence_id": "disk"}),
        ({"series": "disk", "ends": "delete"}, {"event": "message_delete", "sequence_id": "disk"}),
    ],
)
def test_other_records_become_messages_too(attributes: dict[str, str], fields: dict[str, object]) -> None:
    """Values that ntfy does not know are left out, and so is everything that is empty."""
    always = {"id": ID, "time": T0 // 1000, "topic": "alerts", "expires": T0 // 1000 + 60}
    assert shown(event(**attributes)) == [{"event": "message"} | always | fields]


def test_a_retracted_text_disappears_from_phones() -> None:
    """The client knows the notification by its `sequence_id`, or by its id if it has none."""
    chosen = make_id(T0, 5)
    for last, series in (("disk", "disk"), (chosen, None)):
        (message,) = shown(event(f"alerts/{last}"))
        assert message.get("sequence_id") == series
        (gone,) = shown(RetractedEvent(f"alerts/{last}", T0 + 5, ""))
        assert (gone["event"], gone["sequence_id"]) == ("message_delete", series or message["id"])
        assert is_id(gone["id"])
    (message,), (gone,) = shown(event("alerts/a b")), shown(RetractedEvent("alerts/a b", T0, ""))
    assert gone["sequence_id"] == message["sequence_id"]


def test_a_client_gets_only_its_topics() -> None:
    """The topic is the part of the id before the last slash."""
    ids = ["alerts/1", "alerts/a/2", "b/3", "alerts", "alertsx/4", "/5"]
    events = [event(id) for id in ids]
    assert [m["topic"] for m in shown(*events, topics="alerts,b")] == ["alerts", "b"]
    encoding = MessageEncoding("json", ("b",))
    assert encoding.encode([ExpiredEvent("b/1", DIGEST, T0, "")]) == b""


@pytest.mark.parametrize(
    ("wanted", "passes"),
    [
        (Filter(id=ID), True),
        (Filter(id="other"), False),
        (Filter(message="text", title="Door"), True),
        (Filter(message="other"), False),
        (Filter(title="other"), False),
        (Filter(priorities=frozenset({3, 5})), True),
        (Filter(priorities=frozenset({4})), False),
        (Filter(tags=frozenset({"a", "b"})), True),
        (Filter(tags=frozenset({"a", "z"})), False),
    ],
)
def test_filters(wanted: Filter, passes: bool) -> None:
    """A message without a priority counts as 3. All tags are needed, but only one of the priorities."""
    encoding = MessageEncoding("json", ("alerts",), wanted)
    assert bool(encoding.encode([event(title="Door", tags="a,b,c")])) == passes
    assert encoding.control_event("keepalive", T0)


@pytest.mark.parametrize(
    ("form", "message", "open_event"),
    [
        ("json", b'{"id":', b'{"id":'),
        ("sse", b"id: " + ID.encode() + b'\ndata: {"id":', b'event: open\ndata: {"id":'),
        ("raw", b"two lines\n", b"\n"),
        ("ws", b"\x81", b"\x81"),
    ],
)
def test_the_four_forms(form: Form, message: bytes, open_event: bytes) -> None:
    """A line `event:` would keep browsers from calling `onmessage`. A line break would begin a message."""
    encoding = MessageEncoding(form, ("alerts", "b"))
    assert encoding.encode([event(raw="two\nlines")]).startswith(message)
    assert encoding.control_event("open", T0).startswith(open_event)


@given(st.integers(0, 2**42 - 2), st.integers(0, 2**32 - 1), st.integers(0, 2**32 - 1))
def test_ids_contain_their_time_and_sort_by_it(time_ms: int, chance: int, other: int) -> None:
    """So every node knows from an id where to continue."""
    id = make_id(time_ms, chance)
    assert is_id(id)
    assert time_of(id) == time_ms
    assert id < make_id(time_ms + 1, other)


@pytest.mark.parametrize(
    ("last", "is_chosen"),
    [
        (make_id(T0 - CHOSEN_MS_MAX, 7), True),
        (make_id(T0 - CHOSEN_MS_MAX - 1, 7), False),
        ("temperature1", False),
        ("disk", False),
    ],
)
def test_only_a_real_id_is_taken_from_the_record(last: str, is_chosen: bool) -> None:
    """Other names may look like an id, but their time is wrong."""
    assert id_of(f"alerts/{last}", T0, DIGEST) == (last if is_chosen else ID)
