"""Make a message from a webhook's JSON, by a named template or by field paths such as `{{.alert.name}}`.

ntfy runs Go templates. Here a template only looks up values, so its cost is bounded by the sizes below.
"""

import re
from typing import Final, TypeVar

import msgspec

from api.errors import Problem
from api.http.params import parse_json
from api.ntfy.alerts import NAMED
from api.ntfy.posting import FIELD_BY_NAME, NtfyParams, is_true

TEMPLATE_CHARS_MAX: Final = 16_384

WEBHOOK_BYTES_MAX: Final = 8 << 20

# For field paths, which need the whole document as objects.
DATA_BYTES_MAX: Final = 1 << 20

# What a template may produce.
MESSAGE_BYTES_MAX: Final = 32_768
TITLE_BYTES_MAX: Final = 1_024

# Go's words for a missing field or null.
_MISSING: Final = "<no value>"

_WORKS: Final = "use field paths such as {{.alert.name}}, or the template " + " or ".join(NAMED)

# The inside of `{{ }}`. A dash with a blank beside it trims the text on that side.
_PATH: Final = re.compile(r"(-\s)?\s*+(\.|(?:\.[^\W\d]\w*+)++)\s*?(\s-)?")
_DISALLOWED: Final = re.compile(r"-?\s*(call|template|define)\b")

# Numbers stay as they were written.
_DATA = msgspec.json.Decoder[object](float_hook=lambda text: msgspec.Raw(text.encode()))
_VALID = msgspec.json.Decoder(msgspec.Raw)

_Value = TypeVar("_Value")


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
    if name in NAMED:
        fields["title"], fields["message"] = NAMED[name](_parse(body, _VALID, content_type))
    else:
        if len(body) > DATA_BYTES_MAX:
            detail = f"the JSON has {len(body)} bytes; field paths read at most {DATA_BYTES_MAX}"
            raise Problem("too-large", detail, ntfy=41303)
        data = _parse(body, _DATA, content_type)
        for field in ("message", "title", "priority"):
            bytes_max = MESSAGE_BYTES_MAX if field == "message" else TITLE_BYTES_MAX
            fields[field] = _render(field, fields[field], data, bytes_max)
    return NtfyParams({}, {}).with_fields(fields)


def _parse(body: bytes, decoder: msgspec.json.Decoder[_Value], content_type: str) -> _Value:
    try:
        return parse_json(body, decoder, "", content_type)
    except Problem as problem:
        raise _invalid(40042, f"a template needs JSON, but {problem.detail}") from None


def _render(field: str, template: str, data: object, bytes_max: int) -> str:
    if len(template) > TEMPLATE_CHARS_MAX:
        raise _invalid(40043, f"the template of the {field} may have {TEMPLATE_CHARS_MAX} characters")
    first, *actions = template.split("{{")
    parts, size = [first], 0
    for action in actions:
        inside, closed, after = action.partition("}}")
        if not closed or (path := _PATH.fullmatch(inside)) is None:
            shown = ("{{" + inside + closed)[:80]
            number = 40044 if _DISALLOWED.match(inside) else 40043
            raise _invalid(number, f"the {field} has {shown!r}, which is no field path; {_WORKS}")
        if path[1]:
            parts[-1] = parts[-1].rstrip()
        value = _look_up(data, path[2])
        parts += [value, after.lstrip() if path[3] else after]
        if (size := size + len(value)) > bytes_max:
            break
    text = "".join(parts)
    if len(text.encode()) > bytes_max:
        raise _invalid(40041, f"the template makes a {field} of over {bytes_max} bytes; use shorter fields")
    return text


def _look_up(value: object, path: str) -> str:
    for key in filter(None, path.split(".")):
        value = value.get(key) if isinstance(value, dict) else None
    if value is None:
        return _MISSING
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()


def _invalid(number: int, detail: str) -> Problem:
    return Problem("bad-request", detail, ntfy=number)
