"""How the commands read and show the attributes of a record."""

from dayfly.cli.table import byte_size
from dayfly.client import ReceivedRecord
from node.inputs.output import shorten_failure
from node.inputs.priority import PRIORITIES, priority_level
from validator.manifest import FILE_TYPE, Manifest, parse_manifest
from validator.series import FAILED_TAG, tags_in

RAW_CHARS_SHOWN = 200


def manifest_in(record: ReceivedRecord) -> Manifest | None:
    """Return the record's manifest, or None if it is not a file."""
    return parse_manifest(record.raw) if record.attributes.get("type") == FILE_TYPE else None


def headline(record: ReceivedRecord) -> str:
    """Summarise a record as `[priority] title: start of the text`. Name its file or link, if any."""
    parts = []
    priority = record.attributes.get("priority", "default")
    if level := priority_level(priority):
        priority = PRIORITIES[level - 1]
    if priority != "default":
        parts.append(f"[{priority}]")
    if title := record.attributes.get("title"):
        parts.append(f"{title}:")
    file = manifest_in(record)
    text = file.message if file else record.raw
    if FAILED_TAG in tags_in(record.attributes):
        text = shorten_failure(text, RAW_CHARS_SHOWN)
    else:
        text = text[:RAW_CHARS_SHOWN]
    attached = f"file {file.name}, {byte_size(file.size)}" if file else record.attributes.get("attach")
    if attached:
        text = f"{text} ({attached})" if text else attached
    return " ".join([*parts, text])
