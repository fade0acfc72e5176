"""`dayfly pause` and `dayfly resume`."""

import sys

import click
import msgspec

from dayfly.cli.options import json_option, node_options, text_to_send, wants_json
from dayfly.cli.peer_words import FORGET_HINT
from dayfly.cli.series.plans import delay_option, moment
from dayfly.cli.table import wrapped
from node.client import Client, PauseReceipt
from node.terminal import EXIT_PARTIAL, shown_json, tell


@click.command()
@click.argument("name", callback=text_to_send)
@click.option(
    "--for",
    "duration",
    required=True,
    callback=delay_option,
    metavar="TIME",
    help="How long the pause lasts, such as 2h. At most a year.",
)
@node_options
@json_option
def pause(name: str, duration: str, client: Client, as_json: bool) -> None:
    """Hold back the alarms of a check or a machine for a time.

    \b
    dayfly pause backups/nightly --for 2h
    dayfly pause backups/ --for 3d      all checks below backups/
    dayfly pause nodes/nas --for 1h     no notice if nas goes down

    Reports still count. When the pause ends, what is late rings.

    The exit code is 4 if a node has not confirmed the pause.
    """
    done = client.pause(name, duration)
    what = f"paused for {duration}, until {moment(done.until)}"
    covered = _covered(done)
    if covered:
        what += f" ({covered})"
    _print(done, what, as_json)
    if not covered:
        tell(f"warning: so far, there is no check and no machine below {name}")
    _end_unconfirmed(done, "alarms may ring there")


@click.command()
@click.argument("name", callback=text_to_send)
@node_options
@json_option
def resume(name: str, client: Client, as_json: bool) -> None:
    """End a pause now.

    \b
    dayfly resume backups/nightly
    dayfly resume backups/              also ends each pause below backups/

    The exit code is 1 if the pause of a prefix still holds for NAME, and 4 if a node has not confirmed.
    """
    done = client.resume(name)
    _print(done, "resumed" if done.resumed else "was not paused", as_json)
    _end_unconfirmed(done, "the pause may hold there")


def _covered(done: PauseReceipt) -> str:
    """Return what the pause covers, such as "2 checks, 1 machine", or an empty text."""
    parts = []
    for noun, count in (("check", done.checks), ("machine", done.machines)):
        if count == 1:
            parts.append(f"1 {noun}")
        elif count > 1:
            parts.append(f"{count} {noun}s")
    return ", ".join(parts)


def _print(done: PauseReceipt, what: str, as_json: bool) -> None:
    if wants_json(as_json):
        click.echo(shown_json(msgspec.json.encode(done)))
    else:
        click.echo(wrapped(f"{done.name}  {what}"))


def _end_unconfirmed(done: PauseReceipt, risk: str) -> None:
    if done.unconfirmed:
        tell(f"warning: not confirmed by {', '.join(done.unconfirmed)}; {risk} until they have linked")
        tell(FORGET_HINT)
        sys.exit(EXIT_PARTIAL)
