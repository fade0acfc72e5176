"""Options that several benches share."""

from collections.abc import Callable

import click

from node.inputs.duration import duration_s
from tests.releases.wheels import COMMITS


def in_seconds(context: click.Context, parameter: click.Parameter, text: str) -> float:
    try:
        return duration_s(text)
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from None


def reported(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that all benches share."""
    for option in (
        click.option("--json", "as_json", is_flag=True, help="Print NDJSON instead of a table."),
        click.option(
            "--rounds",
            default=1,
            show_default=True,
            type=click.IntRange(1),
            help="How often to measure each case.",
        ),
    ):
        command = option(command)
    return command


def several(
    flag: str, name: str, default: tuple[int, ...], allowed: click.IntRange
) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """A repeatable integer option; each value becomes a case."""
    text = "Can be given several times."
    return click.option(
        flag, name, multiple=True, default=default, show_default=True, type=allowed, help=text
    )


def keyed(command: Callable[..., None]) -> Callable[..., None]:
    return click.option(
        "--key", is_flag=True, help="Measure each case also with encrypted links, and show the ratio."
    )(command)


def also_closed(command: Callable[..., None]) -> Callable[..., None]:
    text = "Measure also a closed cluster: HTTPS, a named token, a cluster key and data directories."
    return click.option("--closed", is_flag=True, help=text)(command)


def journaled(command: Callable[..., None]) -> Callable[..., None]:
    return click.option("--durable", is_flag=True, help="Measure also with a data directory.")(command)


def beside_release(command: Callable[..., None]) -> Callable[..., None]:
    return click.option(
        "--release",
        type=click.Choice(list(COMMITS)),
        callback=lambda _context, _parameter, name: name or "",
        help="Compare with this release, which is built from the git history.",
    )(command)
