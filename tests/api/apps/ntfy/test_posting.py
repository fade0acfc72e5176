"""Turn the requests of ntfy clients into records."""

from collections.abc import Mapping

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.access.topics import credentials_in, posts_by_get
from api.apps.ntfy.bodies import read_json
from api.apps.ntfy.posting import BINARY, NtfyParams, end_of, record_of
from api.errors import Problem
from node.admission import Notification, PostedRecord


def made(
    body: bytes = b"text", headers: Mapping[str, str] = {}, query: Mapping[str, str] = {}, json: str = ""
) -> PostedRecord:
    """Return the record for one request."""
    return record_of(
        "t/1", NtfyParams(headers, query, read_json(json.encode())[1] if json else None), body, ""
    )


def attributes(headers: Mapping[str, str] = {}, query: Mapping[str, str] = {}) -> dict[str, str]:
    """Return the attributes of the record for one request."""
    return made(headers=headers, query=query).attributes or {}


@pytest.mark.parametrize(
    ("attribute", "value", "stored", "names"),
    [
        ("title", "Door", "Door", ("x-title", "title", "t")),
        ("priority", "4", "high", ("x-priority", "priority", "prio", "p")),
        ("tags", "a, b,,c", "a,b,c", ("x-tags", "tags", "tag", "ta")),
        ("click", "geo:1,2", "geo:1,2", ("x-click", "click")),
        ("icon", "https://a.b/c.png", "https://a.b/c.png", ("x-icon", "icon")),
        ("series", "disk-1", "disk-1", ("x-sequence-id", "sequence-id", "sid")),
        ("type", "yes", "text/markdown", ("x-markdown", "markdown", "md")),
    ],
)
def test_every_value_has_all_its_names(
    attribute: str, value: str, stored: str, names: tuple[str, ...]
) -> None:
    """Each value can come from a header or from the query, under each of its names. Headers win.

    An empty value counts as missing.
    """
    for name in names:
        assert attributes({name: value}) == attributes({}, {name: value}) == {attribute: stored}
        assert attributes({name: value}, dict.fromkeys(names, "?")) == {attribute: stored}
    assert attributes(dict.fromkeys(names, " "), {names[-1]: value}) == {attribute: stored}
    assert attributes(dict.fromkeys(names, ""), dict.fromkeys(names, " ")) == {}


@pytest.mark.parametrize(
    ("body", "headers", "raw"),
    [
        (b" Backup done\n", {}, "Backup done"),
        (b"", {}, "triggered"),
        (b" \n", {}, "triggered"),
        (b"", {"message": r"one\ntwo"}, "one\ntwo"),
        (b"body", {"message": "header"}, "body"),
        (b"look", {"attach": "https://a.b/c.jpg", "filename": "d.jpg"}, "look"),
        (b"x" * 9000, {}, "x" * 9000),
        (b" not trimmed ", {"x-unifiedpush": "1"}, " not trimmed "),
    ],
)
def test_the_text_comes_from_the_body_or_from_a_header(
    body: bytes, headers: Mapping[str, str], raw: str
) -> None:
    """The body is the text. If it is empty, a header can contain the text."""
    assert made(body, headers).raw == raw


@pytest.mark.parametrize(
    ("priority", "stored"),
    [("1", "min"), ("5", "max"), ("urgent", "max"), ("High", "high"), ("0", ""), ("u=4, i", ""), ("u=1", "")],
)
def test_priorities_are_numbers_or_names(priority: str, stored: str) -> None:
    """Browsers send a header `Priority` with another meaning (RFC 9218), which is ignored."""
    assert attributes({"priority": priority}).get("priority", "") == stored


def test_json_wins_over_headers_and_needs_only_a_topic() -> None:
    """Apprise sends some values as JSON and others as headers of the same request. Home Assistant sends null
    for everything that it does not need."""
    full = made(
        b"",
        {"title": "no", "x-priority": "5"},
        json="""{"topic": "t", "message": "m", "title": "Ü", "tags": ["a", "b"], "click": null,
        "sequence_id": null, "markdown": false, "delay": null, "actions": [{"action": "http", "label": "Go",
        "url": "http://a.b", "headers": null, "body": null, "clear": false}]}""",
    )
    assert full.raw == "m"
    assert full.attributes == {
        "title": "Ü",
        "priority": "max",
        "tags": "a,b",
        "actions": '[{"action":"http","label":"Go","url":"http://a.b"}]',
    }
    assert made(b"", json='{"topic": "t", "actions": [], "tags": []}') == Notification("triggered", "t/1")


def test_a_message_that_should_not_be_kept_lives_for_a_minute() -> None:
    """`Cache: no` is for passwords and codes."""
    assert [made(headers={"cache": text}).ttl for text in ("no", "yes", "")] == [60, None, None]


def test_encrypted_messages_become_base64() -> None:
    """Senders of UnifiedPush send bytes that are no text. The type of the record says how to read it."""
    record = made(b"\xff\x00", query={"up": "1"})
    assert (record.raw, record.attributes) == ("/wA=", {"type": BINARY})


def test_a_notification_ends_with_a_record_of_its_own() -> None:
    """The text of this record is the name of the notification. A record without text would mean something
    else."""
    ended = Notification("disk", "t/1", None, {"series": "disk", "ends": "clear"})
    assert end_of("t/1", "disk", "clear") == ended


@pytest.mark.parametrize(
    ("headers", "number"),
    [
        ({"email": "a@b.c"}, 40001),
        ({"p": "6"}, 40007),
        ({"attach": "ftp://a.b/c.jpg"}, 40013),
        ({"actions": "dance"}, 40018),
        ({"icon": "javascript:alert(1)"}, 40021),
        ({"call": "yes"}, 40032),
        ({"x-poll-id": "abc"}, 40000),
        ({"sid": "a b"}, 40049),
    ],
)
def test_what_cannot_be_done_is_refused_with_the_number_of_ntfy(
    headers: Mapping[str, str], number: int
) -> None:
    """A message is never delivered without its e-mail or its file."""
    with pytest.raises(Problem) as refused:
        made(headers=headers)
    assert refused.value.ntfy == number


@pytest.mark.parametrize(
    ("body", "query", "number"),
    [(b"\x89PNG", {"attach": "http://a.b"}, 40014), (b"x" * 4097, {"up": "1"}, 41301)],
)
def test_a_message_must_be_a_text_and_a_push_small(
    body: bytes, query: Mapping[str, str], number: int
) -> None:
    """A record is text. A message of UnifiedPush has at most 4096 bytes."""
    with pytest.raises(Problem) as refused:
        made(body, query=query)
    assert refused.value.ntfy == number


@pytest.mark.parametrize(
    ("header", "text"),
    [
        ("plain", "plain"),
        ("Grüße".encode().decode("latin-1"), "Grüße"),  # as UTF-8
        ("Grüße", "Gr\ufffd\ufffde"),  # as Latin-1
        ("=?UTF-8?B?8J+YgA==?= ok", "😀 ok"),
        ("=?UTF-8?Q?Gr=C3=BC=C3=9Fe?=", "Grüße"),
        ("=?nonsense?B?8J+YgA==?=", "😀"),
        ("1 =? 2", "1 =? 2"),
    ],
)
def test_headers_are_decoded_as_clients_encode_them(header: str, text: str) -> None:
    """HTTP headers have no encoding that all clients agree on."""
    assert NtfyParams({"title": header}, {}).value("title") == text


@pytest.mark.heavy
@given(st.text(), st.text())
def test_every_title_and_text_come_through(title: str, message: str) -> None:
    """What a client sends as JSON is stored as it is, except for spaces at the ends, and control characters
    in titles."""
    record = made(b"", json=msgspec.json.encode({"topic": "t", "title": title, "message": message}).decode())
    assert record.raw == (message.strip() or "triggered")
    controls = dict.fromkeys((*range(32), *range(127, 160)), " ")
    assert (record.attributes or {}).get("title", "").split() == title.translate(controls).split()


@pytest.mark.parametrize(
    ("path", "posts"),
    [("/a/publish", True), ("/a/send", True), ("/a/trigger", True), ("/a/json", False), ("/a/b/send", False)],
)
def test_some_get_requests_post(path: str, posts: bool) -> None:
    """The node must know them, because they need the right to post."""
    assert posts_by_get(path) == posts


def test_a_browser_can_put_credentials_into_the_url() -> None:
    """The parameter contains the whole header in base64, without the padding. Wrong base64 is no header, but
    must not count as missing."""
    header = [(b"authorization", b"Bearer eye")]
    assert credentials_in([], b"since=all&auth=QmVhcmVyIGV5ZQ") == header
    assert credentials_in(header, b"auth=QmVhcmVyIGV5ZQ") == []
    assert credentials_in([], b"auth=QmVhcmVyIGV5ZQ&message=J%C3%BCrgen") == header
    image = [(b"sec-fetch-site", b"cross-site")]
    assert credentials_in(image, b"auth=QmVhcmVyIGV5ZQ") == []
    assert credentials_in([*image, (b"origin", b"https://page.example")], b"auth=QmVhcmVyIGV5ZQ") == header
    assert credentials_in([], b"since=all") == []
    assert credentials_in([], b"auth=Q") == [(b"authorization", b"Q")]
