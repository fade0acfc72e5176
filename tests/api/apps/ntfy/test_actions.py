"""Read the buttons of notifications, as JSON and in ntfy's short form."""

import time

import pytest

from api.apps.ntfy.actions import Action, parse_actions, read_actions
from api.errors import Problem


@pytest.mark.parametrize(
    ("text", "actions"),
    [
        ("", []),
        ("view, Open, https://a.b", [Action("view", "Open", url="https://a.b")]),
        ("view, Open, https://a.b, clear=true;", [Action("view", "Open", clear=True, url="https://a.b")]),
        (
            'http, "Say \\"yes\\", now; please", https://a.b/?x=1, method=put, headers.X=z, body=\'{"a":1}\'',
            [
                Action(
                    *("http", 'Say "yes", now; please'),
                    url="https://a.b/?x=1",
                    method="PUT",
                    headers={"X": "z"},
                    body='{"a":1}',
                )
            ],
        ),
        (
            "action=Broadcast, label=Photo, extras.cmd=pic, extras.camera=front; copy, Code, 1234",
            [
                Action("broadcast", "Photo", extras={"cmd": "pic", "camera": "front"}),
                Action("copy", "Code", value="1234"),
            ],
        ),
        (
            "action='http', label='Go', url='http://a.b', method='POST', clear=0",  # as Home Assistant does
            [Action("http", "Go", url="http://a.b", method="POST")],
        ),
        (
            ' [{"action": "view", "label": "Open", "url": "https://a.b", "id": "x", "clear": true}]',
            [Action("view", "Open", clear=True, url="https://a.b")],
        ),
    ],
)
def test_actions_are_json_or_short(text: str, actions: list[Action]) -> None:
    """Values in quotes may contain commas and semicolons."""
    assert parse_actions(text) == actions
    assert list(read_actions(text)) == actions


@pytest.mark.parametrize(
    "text",
    [
        "dance, Now",
        "view, Open",
        "view",
        "http, , https://a.b",
        "view, Open, https://a.b, more",
        "view, Open, https://a.b, colour=red",
        "view, Open, https://a.b, clear=perhaps",
        'view, "Open, https://a.b',
        'view, "Open" it, https://a.b',
        "http, Go, https://a.b, method=GET, body=x",
        "; ".join(["view, Open, https://a.b"] * 4),
        "[{action: view, label: Open}]",
        '[{"action": "view", "label": 7}]',
        "[" * 100_000,
    ],
)
def test_what_makes_no_sense_is_refused(text: str) -> None:
    """A guess could send a request to the wrong address."""
    with pytest.raises(Problem) as refused:
        parse_actions(text)
    assert refused.value.ntfy == 40018
    assert list(read_actions(text)) == []


@pytest.mark.parametrize("text", ["\\" * 16_000, 'view,"' + "\\a" * 8_000, "a" * 16_000, " " * 16_000 + "!"])
def test_no_text_takes_long(text: str) -> None:
    """The time grows only with the length of the text. A second would stop all other clients."""
    began = time.process_time()
    read_actions(text)
    assert time.process_time() - began < 1
