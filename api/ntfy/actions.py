"""Read the buttons of a notification, which ntfy calls actions.

Clients write them as JSON, or in a short form such as `view, Open the door, https://example.org; http, …`.
"""

import re
from collections.abc import Sequence
from typing import Final

import msgspec

from api.errors import Problem

ACTIONS_MAX: Final = 3
"""The largest number of buttons. A phone shows no more."""

_BAD_ACTIONS: Final = 40018

_REQUIRED: Final = {"view": "url", "http": "url", "broadcast": "label", "copy": "value"}
"""For each kind of notification button, the field that a client must fill in."""

_FLAGS: Final = {"true": True, "yes": True, "1": True, "false": False, "no": False, "0": False}

# A key and a value, up to the next comma or semicolon. The `+` behind another quantifier means that Python
# never tries a shorter match. So the time grows only with the length of the text.
_SECTION: Final = re.compile(
    r"""\s*+(?:([-.\w]++)\s*+=\s*+)?"""
    r"""(?:"((?:[^"\\]|\\.)*+)"\s*+|'((?:[^'\\]|\\.)*+)'\s*+|(?!["'])([^,;]*+))"""
    r"""([,;]|\Z)""",
    re.DOTALL,
)


class Action(msgspec.Struct, omit_defaults=True):
    """A button of a notification. `action` is its kind: `view` opens the address `url`, `http` sends a
    request to it, `broadcast` starts another app, and `copy` copies `value`."""

    action: str
    label: str = ""
    clear: bool = False
    url: str | None = None
    method: str | None = None
    headers: dict[str, str] | None = None
    body: str | None = None
    intent: str | None = None
    extras: dict[str, str] | None = None
    value: str | None = None


_DECODER = msgspec.json.Decoder(list[Action])


def parse_actions(text: str) -> list[Action]:
    """Parse notification buttons, written as JSON or in a short form such as `view, Open, https://…`.

    Raises Problem if any part of the text is invalid.
    """
    # Do not guess what invalid text means: the button could then send a request to the wrong address.
    try:
        is_json = text.lstrip().startswith("[")
        actions = _DECODER.decode(text) if is_json else _parse_short(text)
        for action in actions:
            _check(action)
        if len(actions) > ACTIONS_MAX:
            raise ValueError(f"there are {len(actions)}, but at most {ACTIONS_MAX} are allowed")
    except (ValueError, RecursionError) as error:  # the errors of msgspec are ValueErrors, too
        raise Problem("bad-request", f"actions invalid: {error}", ntfy=_BAD_ACTIONS) from None
    return actions


def read_actions(text: str) -> Sequence[Action]:
    """Parse the notification buttons in a record's attribute `actions`. Invalid text gives no buttons."""
    try:
        return parse_actions(text) if text else ()
    except Problem:
        return ()


def _check(action: Action) -> None:
    """Validate a notification button, and normalise the case of its `action` and `method` in place.

    Raises ValueError if a field is missing or invalid.
    """
    action.action, action.method = action.action.lower(), action.method and action.method.upper()
    needed = _REQUIRED.get(action.action)
    if needed is None:
        raise ValueError(f"there is no action {action.action[:40]!r}; use {', '.join(_REQUIRED)}")
    for name in ("label", needed):
        if not getattr(action, name):
            raise ValueError(f"the action {action.action} needs a {name}")
    if action.body and action.method in ("GET", "HEAD"):
        raise ValueError(f"a {action.method} request has no body; remove it, or use POST")


def _parse_short(text: str) -> list[Action]:
    actions: list[Action] = []
    at, place = 0, 0  # `place` counts the sections of one action
    while at < len(text):
        found = _SECTION.match(text, at)
        if found is None:
            raise ValueError(f"a quote is not closed, or text follows it, after {text[at : at + 40]!r}")
        key, end = found[1] or "", found[5]
        quoted = found[2] if found[2] is not None else found[3]
        value = found[4].strip() if quoted is None else re.sub(r"\\([\"'\\])", r"\1", quoted)
        if place == 0:
            actions.append(Action(""))
        _set(actions[-1], key or _key_at(place, actions[-1].action.lower()), value)
        at, place = found.end(), 0 if end == ";" else place + 1
    return actions


def _key_at(place: int, kind: str) -> str:
    """Return the name of the field at position `place` in the definition of a notification button.

    For example, `view, Open, https://…` has the fields `action`, `label` and `url`.
    """
    if place < 2:
        return ("action", "label")[place]
    return {"view": "url", "http": "url", "copy": "value"}.get(kind, "") if place == 2 else ""


def _set(action: Action, key: str, value: str) -> None:
    group, dot, name = key.partition(".")
    if dot and group in ("headers", "extras"):
        setattr(action, group, {**(getattr(action, group) or {}), name: value})
    elif key == "clear":
        if value.lower() not in _FLAGS:
            raise ValueError(f"clear={value[:40]!r} is not allowed; use true or false")
        action.clear = _FLAGS[value.lower()]
    elif key in ("action", "label", "url", "method", "body", "intent", "value"):
        setattr(action, key, value)
    else:
        raise ValueError(f"{(key or value)[:40]!r} is not understood; write for example url=https://…")
