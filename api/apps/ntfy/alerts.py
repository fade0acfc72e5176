"""The named templates: a title and a text for the webhooks of Alertmanager and Grafana.

Neither sender repeats a request that got 400. So any JSON gives a message, and what is too long is cut.
"""

from collections.abc import Callable
from typing import Final

import msgspec

from node.inputs.json_text import decode_json

ALERTS_SHOWN_MAX: Final = 10

# Below ntfy's 4,096, which clients rely on.
TEXT_BYTES_MAX: Final = 3_500

_TITLE_BYTES_MAX: Final = 200
_LINE_BYTES_MAX: Final = 500

# These bound the objects that are made. A body of 8 MiB with real alerts has fewer braces.
_OBJECTS_MAX: Final = 100_000
_MAP_ENTRIES_MAX: Final = 10_000

_NULL: Final = msgspec.Raw(b"null")


class _Alert(msgspec.Struct, gc=False):
    """Fields are decoded one by one, so that a wrong type loses only that field."""

    status: msgspec.Raw = _NULL
    labels: msgspec.Raw = _NULL
    annotations: msgspec.Raw = _NULL


class _Webhook(msgspec.Struct, rename="camel"):
    status: msgspec.Raw = _NULL
    alerts: msgspec.Raw = _NULL
    common_labels: msgspec.Raw = _NULL
    truncated_alerts: msgspec.Raw = _NULL
    # Only Grafana sends these.
    title: msgspec.Raw = _NULL
    message: msgspec.Raw = _NULL


_WEBHOOK = msgspec.json.Decoder(_Webhook)
_ALERTS = msgspec.json.Decoder(list[_Alert])
_MAP = msgspec.json.Decoder(dict[str, msgspec.Raw])
_TEXT = msgspec.json.Decoder(str)
_COUNT = msgspec.json.Decoder(int)


def alertmanager(data: msgspec.Raw) -> tuple[str, str]:
    hook = _read(data, _WEBHOOK) or _Webhook()
    is_readable = bytes(hook.alerts).count(b"{") <= _OBJECTS_MAX
    alerts = (_read(hook.alerts, _ALERTS) if is_readable else None) or []
    status = _state(hook.status)
    # Firing alerts come first, so that a cut never hides one behind resolved ones.
    firing = [alert for alert in alerts if bytes(alert.status) != b'"resolved"']
    resolved = [alert for alert in alerts if bytes(alert.status) == b'"resolved"']
    shown = (firing + resolved)[:ALERTS_SHOWN_MAX]
    names = [_map(labels).get("alertname") for labels in (hook.common_labels, *(a.labels for a in shown))]
    name = names[0] or ", ".join(dict.fromkeys(filter(None, names))) or "unnamed alert"
    left_out = max(_read(hook.truncated_alerts, _COUNT) or 0, 0)
    counts = [f"{len(of)} {word}" for word, of in (("firing", firing), ("resolved", resolved)) if of]
    if left_out:
        counts.append(f"{left_out} not sent")
    title = _cut(f"{status}: {name}", _TITLE_BYTES_MAX)
    if len(alerts) + left_out > 1:
        title += f" ({', '.join(counts)})"
    if not alerts:
        return title, _cut(bytes(data).decode(errors="replace"), TEXT_BYTES_MAX)
    blocks: list[str] = []
    for alert in shown:
        block = _describe(alert, status)
        if len("\n\n".join([*blocks, block]).encode()) > TEXT_BYTES_MAX:
            break
        blocks.append(block)
    if more := len(alerts) + left_out - len(blocks):
        blocks.append(f"and {more} more")
    return title, "\n\n".join(blocks)


def grafana(data: msgspec.Raw) -> tuple[str, str]:
    """Grafana words a title and a message itself. Its other fields are those of Alertmanager."""
    hook = _read(data, _WEBHOOK) or _Webhook()
    title, text = alertmanager(data)
    if own := _text(hook.title):
        status = _state(hook.status)
        is_said = status == "Alert" or status.lower() in own.lower()
        title = _cut(own if is_said else f"{status}: {own}", _TITLE_BYTES_MAX)
    return title, _cut(_text(hook.message), TEXT_BYTES_MAX) or text


NAMED: Final[dict[str, Callable[[msgspec.Raw], tuple[str, str]]]] = {
    "alertmanager": alertmanager,
    "grafana": grafana,
}


def _describe(alert: _Alert, group_status: str) -> str:
    labels, notes = _map(alert.labels), _map(alert.annotations)
    head = f"{_state(alert.status, group_status)}: {labels.pop('alertname', 'unnamed alert')}"
    if instance := labels.pop("instance", ""):
        head += f" on {instance}"
    if severity := labels.pop("severity", ""):
        head += f" ({severity})"
    said = [notes[key] for key in ("summary", "description", "message") if key in notes]
    lines = [
        head,
        *(dict.fromkeys(said) or [_pairs(notes)]),
        _pairs(labels),
        notes.get("runbook_url", "") if said else "",
    ]
    return "\n".join(_cut(line, _LINE_BYTES_MAX) for line in lines if line)


def _pairs(values: dict[str, str]) -> str:
    return ", ".join(f"{key}={value}" for key, value in values.items())


def _state(status: msgspec.Raw, unknown: str = "Alert") -> str:
    return _text(status)[:40].capitalize() or unknown


def _map(raw: msgspec.Raw) -> dict[str, str]:
    """Return the entries that are not empty. A value that is no string stays JSON."""
    entries = (_read(raw, _MAP) if bytes(raw).count(b":") <= _MAP_ENTRIES_MAX else None) or {}
    texts = {
        key: _text(value)
        if bytes(value).startswith((b'"', b"null"))
        else bytes(value).decode(errors="replace")
        for key, value in entries.items()
    }
    return {key: text for key, text in texts.items() if text}


def _text(raw: msgspec.Raw) -> str:
    return (_read(raw, _TEXT) or "").strip()


def _read[Value](raw: msgspec.Raw, decoder: msgspec.json.Decoder[Value]) -> Value | None:
    try:
        return decode_json(bytes(raw), decoder)
    except ValueError, RecursionError:
        return None


def _cut(text: str, bytes_max: int) -> str:
    data = text[: bytes_max + 1].encode()
    return text if len(data) <= bytes_max else data[: bytes_max - 3].decode(errors="ignore") + "…"
