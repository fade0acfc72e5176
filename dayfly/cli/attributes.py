"""Options that set a record's attributes, and the one-line summary of a record."""

from collections.abc import Callable
from functools import wraps
from typing import Any

import click

from dayfly.cli.options import text_to_send
from dayfly.cli.table import byte_size
from node.client import ReceivedRecord
from node.inputs.output import shorten_failure
from node.inputs.priority import PRIORITIES, priority_level, required_level
from validator.manifest import FILE_TYPE, Manifest, parse_manifest
from validator.series import FAILED_TAG, tags_in

RAW_CHARS_SHOWN = 200

Command = Callable[..., None]


def _priority(_ctx: click.Context, _param: click.Parameter, value: str | None) -> str | None:
    try:
        if value is not None:
            required_level(value)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None
    return value and value.strip()


def _texts_to_send(ctx: click.Context, param: click.Parameter, values: tuple[str, ...]) -> tuple[str, ...]:
    text_to_send(ctx, param, "".join(values))
    return values


def _pairs(ctx: click.Context, param: click.Parameter, values: tuple[str, ...]) -> tuple[str, ...]:
    if odd := [value for value in values if "=" not in value]:
        raise click.BadParameter(f"{odd[0]!r} has no value; write NAME=VALUE", param_hint="--attribute")
    return _texts_to_send(ctx, param, values)


def attribute_options(command: Command) -> Command:
    """Add `--title`, `--priority`, `--tag` and `--attribute`; the command receives them as `attributes`."""

    @click.option("--title", callback=text_to_send, metavar="TEXT", help="Title of the record.")
    @click.option(
        "--priority",
        callback=_priority,
        metavar="LEVEL",
        help="min, low, default, high, max or urgent, or 1 to 5.",
    )
    @click.option(
        "--tag",
        "tags",
        multiple=True,
        callback=_texts_to_send,
        metavar="WORD",
        help="Add a tag to the record. Can be repeated.",
    )
    @click.option(
        "--attribute",
        "others",
        callback=_pairs,
        multiple=True,
        metavar="NAME=VALUE",
        help="Another attribute, for example click=https://example.org.",
    )
    @wraps(command)
    def with_attributes(
        title: str | None,
        priority: str | None,
        tags: tuple[str, ...],
        others: tuple[str, ...],
        **options: Any,
    ) -> None:
        pairs = [other.partition("=") for other in others]
        given = {"title": title, "priority": priority, "tags": ",".join(tags) or None}
        attributes = {name: value for name, value in given.items() if value is not None}
        command(attributes=attributes | {name: value for name, _, value in pairs}, **options)

    return with_attributes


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
