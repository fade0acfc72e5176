"""`dayfly expect`."""

import os
import shutil
import sys
from contextlib import suppress
from functools import partial

import click

from dayfly.cli.attributes import attribute_options
from dayfly.cli.options import json_option, node_options, text_to_send
from dayfly.cli.series.plans import delay_option, print_plan
from node.client import BadOption, Client, NodeRefused, NodeUnreachable
from node.terminal import EXIT_REFUSED, EXIT_UNREACHABLE, EXIT_USAGE, end, tell

_COMMAND = "dayfly.expect.command"


class _WithCommand(click.Command):
    """Click drops `--`, and then could not tell TEXT from COMMAND."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if "--" in args:
            at = args.index("--")
            args, ctx.meta[_COMMAND] = args[:at], args[at + 1 :]
        return super().parse_args(ctx, args)

    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        return [*super().collect_usage_pieces(ctx), "[-- COMMAND...]"]


@click.command(cls=_WithCommand)
@click.argument("name", callback=text_to_send)
@click.argument("words", nargs=-1, metavar="[TEXT]")
@click.option(
    "--within",
    required=True,
    callback=delay_option,
    metavar="TIME",
    help="When the next report is due, such as 26h.",
)
@attribute_options
@click.option("--ttl", callback=text_to_send, metavar="TIME", help="How long the alarm lives, such as 10m.")
@node_options
@json_option
def expect(
    name: str,
    words: tuple[str, ...],
    within: str,
    attributes: dict[str, str],
    ttl: str | None,
    client: Client,
    as_json: bool,
) -> None:
    """Report, and raise an alarm if the next report is late.

    \b
    dayfly expect backups/nightly --within 26h
    dayfly expect backups/nightly --within 26h --priority high "no backup"
    dayfly expect backups/nightly --within 26h -- ./backup.sh

    The nodes post TEXT if no report comes in time, and the next report says that NAME is back. To stop
    expecting it: dayfly retract NAME.

    COMMAND runs without a shell. If it fails, the end of its output is posted at once. The exit code is that
    of COMMAND if it fails. Otherwise it is 0 only if a node has taken the report.
    """
    context = click.get_current_context()
    command: list[str] | None = context.meta.get(_COMMAND)
    text = words[0] if words else None
    if command == []:
        end("there is no command after --", EXIT_USAGE)
    # Without its `--`, a command would be reported as a success, and never run.
    if len(words) > 1 or (command is None and text and _is_program(text)):
        end("write -- before a command, and quotes around the text of the alarm", EXIT_USAGE)
    text_to_send(context, context.command.params[1], text)
    report = partial(client.expect, name, within, text, attributes=attributes, ttl=ttl)
    if command is None:
        print_plan(report(), as_json)
        return
    if as_json:
        end("--json does not work with a command, which has the output to itself", EXIT_USAGE)
    from dayfly.cli.series.wrapped import run

    outcome = run(command)
    if outcome.is_own:
        _tell(outcome.reason)
    failure = f"{name} failed: {outcome.reason}\n{outcome.tail}".strip() if outcome.reason else None
    try:
        if warning := report(failure=failure).warning:
            _tell(warning)
    except (BadOption, NodeRefused, NodeUnreachable) as error:
        _tell(f"the command {'failed' if failure else 'succeeded'}, but reporting that did not work: {error}")
        own = EXIT_USAGE if isinstance(error, BadOption) else EXIT_REFUSED
        sys.exit(outcome.code or (EXIT_UNREACHABLE if isinstance(error, NodeUnreachable) else own))
    sys.exit(outcome.code)


def _is_program(text: str) -> bool:
    """A bare word such as `missing` or `false` may be meant as a text."""
    first = text.partition(" ")[0]
    return bool(os.path.dirname(first) and shutil.which(first))


def _tell(sentence: str) -> None:
    with suppress(OSError):  # a closed terminal or a full disk must not stop the report
        tell(sentence)
