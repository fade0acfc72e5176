"""Make a message from a webhook's JSON, by a named template or by field paths such as `{{.alert.name}}`.

ntfy runs Go templates. Here a template only looks up values, so its cost is bounded by the sizes below.
"""

import re
from typing import Final, NamedTuple

import msgspec

from api.apps.ntfy.alerts import NAMED
from api.apps.ntfy.posting import FIELD_BY_NAME, NtfyParams, is_true, json_of
from api.errors import Problem
from api.http.params import parse_json

TEMPLATE_CHARS_MAX: Final = 16_384

WEBHOOK_BYTES_MAX: Final = 8 << 20

# For field paths, which need the whole document as objects.
DATA_BYTES_MAX: Final = 1 << 20

# What a template may produce.
MESSAGE_BYTES_MAX: Final = 32_768
TITLE_BYTES_MAX: Final = 1_024

# Go's words for a missing field or null.
_MISSING: Final = "<no value>"

_WORKS: Final = (
    "use field paths such as {{.alert.name}} and {{(index .alerts 0).name}}, or the template "
    + " or ".join(NAMED)
)

# The inside of `{{ }}`. A dash with a blank beside it trims the text on that side.
_ACTION: Final = re.compile(r"(-\s)?(.*?)(\s-)?", re.DOTALL)
_FIELD: Final = r"\.[^\W\d]\w*+"
# What `index` reads is its first argument. So all calls and parentheses open before the one field path.
_START: Final = re.compile(rf"((?:index\s++)?(?>\(\s*+(?:index\s++)?)*+)((?>{_FIELD})++|\.)")
# After that path: a closing parenthesis with more fields, or a further argument of `index`.
_STEP: Final = re.compile(rf'\s*+\)((?>{_FIELD})*+)|\s++(-?[0-9]{{1,18}}|"(?>[^"\\]|\\.)*+"|`[^`]*+`)')
_DISALLOWED: Final = re.compile(r"-?\s*(call|template|define)\b")

# Numbers stay as they were written.
_DATA = msgspec.json.Decoder[object](float_hook=lambda text: msgspec.Raw(text.encode()))
_VALID = msgspec.json.Decoder(msgspec.Raw)


class _Index(NamedTuple):
    """An argument of `index`. Unlike a field's name, it fails on a value that cannot have it."""

    key: int | str


def uses_template(params: NtfyParams) -> bool:
    """As in ntfy, a body that is a file or an encrypted message is never a template's data."""
    name = params.value("template")
    if not name or name.lower() in ("0", "no", "false", "off"):
        return False
    return not (params.value("filename") or params.is_encrypted())


def apply_template(params: NtfyParams, body: bytes, content_type: str) -> NtfyParams:
    """Return the fields of the finished message, which needs no body. Raises Problem."""
    fields = {field: params.value(field) for field in set(FIELD_BY_NAME.values())}
    name, fields["message"] = fields.pop("template"), params.message()
    if not is_true(name) and name not in NAMED:
        raise _invalid(40047, f"there is no template {name[:80]!r}; {_WORKS}")
    if not body:  # JSON at `/`, or a form: its message is the data
        body, fields["message"] = fields["message"].encode(), params.with_fields({}).message()
    body = json_of(body, content_type, params.notes)
    if name in NAMED:
        fields["title"], fields["message"] = NAMED[name](_parse(body, _VALID))
    else:
        if len(body) > DATA_BYTES_MAX:
            detail = f"the JSON has {len(body)} bytes; field paths read at most {DATA_BYTES_MAX}"
            raise Problem("too-large", detail, ntfy=41303)
        data = _parse(body, _DATA)
        for field in ("message", "title", "priority"):
            bytes_max = MESSAGE_BYTES_MAX if field == "message" else TITLE_BYTES_MAX
            fields[field] = _render(field, fields[field], data, bytes_max)
    return NtfyParams({}, {}, fields, params.notes)


def _parse[Value](body: bytes, decoder: msgspec.json.Decoder[Value]) -> Value:
    try:
        return parse_json(body, decoder)
    except Problem as problem:
        raise _invalid(40042, f"a template needs JSON, but {problem.detail}") from None


def _render(field: str, template: str, data: object, bytes_max: int) -> str:
    if len(template) > TEMPLATE_CHARS_MAX:
        raise _invalid(40043, f"the template of the {field} may have {TEMPLATE_CHARS_MAX} characters")
    first, *actions = template.split("{{")
    parts, size = [first], 0
    for action in actions:
        inside, closed, after = action.partition("}}")
        shown = ("{{" + inside + closed)[:80]
        marks = _ACTION.fullmatch(inside)
        if not (closed and marks) or (steps := _steps(marks[2].strip())) is None:
            number = 40044 if _DISALLOWED.match(inside) else 40043
            raise _invalid(number, f"the {field} has {shown!r}, which is not a field path; {_WORKS}")
        if marks[1]:
            parts[-1] = parts[-1].rstrip()
        try:
            value = _look_up(data, steps)
        except LookupError as error:
            raise _invalid(40045, f"the {field} has {shown!r}, but {error}") from None
        parts += [value, after.lstrip() if marks[3] else after]
        if (size := size + len(value)) > bytes_max:
            break
    text = "".join(parts)
    if len(text.encode()) > bytes_max:
        raise _invalid(40041, f"the template makes a {field} of over {bytes_max} bytes; use shorter fields")
    return text


def _steps(action: str) -> list[str | _Index] | None:
    """Return the fields and indexes that lead to the value, or None if the action is anything else."""
    if (found := _START.match(action)) is None:
        return None
    opened = re.findall(r"index|\(", found[1])
    steps: list[str | _Index] = [*filter(None, found[2].split("."))]
    while found.end() < len(action):
        if (found := _STEP.match(action, found.end())) is None:
            return None
        in_call = opened[-1:] == ["index"]
        closed = 2 if in_call else 1  # a call of `index` ends together with its parenthesis
        if found[2] is None and len(opened) >= closed:
            del opened[-closed:]
            steps += filter(None, found[1].split("."))
        elif found[2] and in_call:
            try:
                steps.append(_Index(found[2][1:-1] if found[2][0] == "`" else msgspec.json.decode(found[2])))
            except msgspec.DecodeError:
                return None
        else:
            return None
    return None if "(" in opened else steps


def _look_up(value: object, steps: list[str | _Index]) -> str:
    """Return the text at a path in a JSON value.

    Raises LookupError for an index that does not fit, as Go does.
    """
    for step in steps:
        if isinstance(step, str):
            value = value.get(step) if isinstance(value, dict) else None
        elif isinstance(value, dict) and isinstance(step.key, str):
            value = value.get(step.key)
        elif isinstance(value, list) and isinstance(step.key, int):
            if not 0 <= step.key < len(value):
                raise LookupError(f"the list has {len(value)} elements, which count from 0")
            value = value[step.key]
        else:
            kind = "list" if isinstance(step.key, int) else "object"
            raise LookupError(f"the JSON has no {kind} there")
    if value is None:
        return _MISSING
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()


def _invalid(number: int, detail: str) -> Problem:
    return Problem("bad-request", detail, ntfy=number)
