"""The options that set the attributes of a record."""

from collections.abc import Callable
from functools import wraps
from typing import Any

import click

from dayfly.cli.options import text_to_send
from node.inputs.priority import required_level

Command = Callable[..., None]


def _priority(_ctx: click.Context, _param: click.Parameter, value: str | None) -> str | None:
    try:
        if value is not None:
            required_level(value)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None
    return value and value.strip()


def _text(ctx: click.Context, param: click.Parameter, value: str | None) -> str | None:
    """No report is lost for bytes that are not UTF-8. The client replaces them."""
    return value if ctx.command.name == "expect" else text_to_send(ctx, param, value)


def _texts_to_send(ctx: click.Context, param: click.Parameter, values: tuple[str, ...]) -> tuple[str, ...]:
    _text(ctx, param, "".join(values))
    return values


def _pairs(ctx: click.Context, param: click.Parameter, values: tuple[str, ...]) -> tuple[str, ...]:
    if odd := [value for value in values if "=" not in value]:
        raise click.BadParameter(f"{odd[0]!r} has no value; write NAME=VALUE", param_hint="--attribute")
    return _texts_to_send(ctx, param, values)


def attribute_options(command: Command) -> Command:
    """Add `--title`, `--priority`, `--tag` and `--attribute`; the command receives them as `attributes`."""

    @click.option("--title", callback=_text, metavar="TEXT", help="Title of the record.")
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
