"""ntfy's action buttons, as JSON or in the short form `view, Open, https://example.org; http, …`."""

import re
from collections.abc import Sequence
from typing import Final

import msgspec

from api.errors import Problem
from node.inputs.json_text import place_fields

# A phone shows no more.
ACTIONS_MAX: Final = 3

# Bounds the memory for parsing. Far less fits into a label, but JSON may be indented.
ACTIONS_CHARS_MAX: Final = 65_536

_BAD_ACTIONS: Final = 40018

# The required field of each kind of action.
_REQUIRED: Final = {"view": "url", "http": "url", "broadcast": "label", "copy": "value"}

_FLAGS: Final = {"true": True, "yes": True, "1": True, "false": False, "no": False, "0": False}

# A key and a value, up to the next comma or semicolon. Possessive quantifiers keep the time linear.
# As in ntfy, a backslash escapes only the enclosing quote. The second alternative finds the end of a value
# that ends with two backslashes.
_SECTION: Final = re.compile(
    r"""\s*+(?:(?P<key>[-.\w]++)\s*+=\s*+)?"""
    r"""(?:(?P<quote>["'])(?P<quoted>(?>\\\2|(?!\2).)*+|(?>\\.|(?!\2).)*+)\2\s*+"""
    r"""|(?!["'])(?P<bare>[^,;]*+))"""
    r"""(?P<end>[,;]|\Z)""",
    re.DOTALL,
)


class Action(msgspec.Struct, omit_defaults=True):
    """A button of a notification. `action` is its kind: `view` opens the address `url`, `http` sends a
    request to it, `broadcast` starts another app, and `copy` copies `value`."""

    action: str
    label: str = ""
    clear: bool | None = False
    url: str | None = None
    method: str | None = None
    headers: dict[str, str] | None = None
    body: str | None = None
    intent: str | None = None
    extras: dict[str, str] | None = None
    value: str | None = None


_DECODER = msgspec.json.Decoder(list[Action])
_OBJECTS = msgspec.json.Decoder(list[msgspec.Raw])


def parse_actions(text: str) -> list[Action]:
    """Parse either form. Raises Problem if any part is invalid."""
    if not text:
        return []
    # Do not guess what invalid text means: the button could then send a request to the wrong address.
    try:
        if len(text) > ACTIONS_CHARS_MAX:
            raise ValueError(f"they have more than {ACTIONS_CHARS_MAX} characters")
        actions = _parse_json(text) if text.lstrip().startswith("[") else _parse_short(text)
        for action in actions:
            _check(action)
        if len(actions) > ACTIONS_MAX:
            raise ValueError(f"there are {len(actions)}, but at most {ACTIONS_MAX} are allowed")
    except (ValueError, RecursionError) as error:  # the errors of msgspec are ValueErrors, too
        raise Problem("bad-request", f"actions invalid: {error}", ntfy=_BAD_ACTIONS) from None
    return actions


def write_actions(actions: Sequence[Action]) -> str:
    """Return the attribute `actions`. JSON allows DEL and the C1 controls unescaped, and a label does not."""
    if not actions:
        return ""
    text = msgspec.json.encode(actions).decode()
    return re.sub(r"[\x7f-\x9f]", lambda found: f"\\u{ord(found[0]):04x}", text)


def read_actions(text: str) -> Sequence[Action]:
    """Parse a stored `actions` attribute. Invalid text gives no actions."""
    try:
        return parse_actions(text) or ()
    except Problem:
        return ()


def _check(action: Action) -> None:
    """Validate an action, and normalise it in place. Raises ValueError."""
    action.action, action.method = action.action.lower(), action.method and action.method.upper()
    action.clear = bool(action.clear)
    needed = _REQUIRED.get(action.action)
    if needed is None:
        raise ValueError(f"there is no action {action.action[:40]!r}; use {', '.join(_REQUIRED)}")
    for name in ("label", needed):
        if not getattr(action, name):
            raise ValueError(f"the action {action.action} needs a {name}")
    if action.body and action.method in ("GET", "HEAD"):
        raise ValueError(f"a {action.method} request has no body; remove it, or use POST")


def _parse_json(text: str) -> list[Action]:
    """Keys match in any case, as in ntfy."""
    objects = [place_fields(bytes(each), Action.__struct_fields__) for each in _OBJECTS.decode(text)]
    return _DECODER.decode(b"[%b]" % b",".join(objects))


def _parse_short(text: str) -> list[Action]:
    actions: list[Action] = []
    at, place = 0, 0  # `place` counts the sections of one action
    while at < len(text):
        found = _SECTION.match(text, at)
        if found is None:
            raise ValueError(f"a quote is not closed, or text follows it, after {text[at : at + 40]!r}")
        key, quote, end = found["key"] or "", found["quote"], found["end"]
        value = found["quoted"].replace(f"\\{quote}", quote) if quote else found["bare"].strip()
        if place == 0:
            actions.append(Action(""))
        _set(actions[-1], key or _key_at(place, actions[-1].action.lower()), value)
        at, place = found.end(), 0 if end == ";" else place + 1
    return actions


def _key_at(place: int, kind: str) -> str:
    """Return the field that a positional value of the short form sets."""
    if place < 2:
        return ("action", "label")[place]
    return {"view": "url", "http": "url", "copy": "value"}.get(kind, "") if place == 2 else ""


def _set(action: Action, key: str, value: str) -> None:
    group, dot, name = key.partition(".")
    group, key = group.lower(), key.lower()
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
