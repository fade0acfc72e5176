"""`dayfly watch`. Its loop is in `watch_run.py`, which loads trio."""

import shutil
from functools import partial
from pathlib import Path

import click

from dayfly.cli.clock import now_ms
from dayfly.cli.options import json_option, node_options, text_to_send, wants_json
from dayfly.cli.prefixes import prefix_to_read
from node.client import Client
from node.process.terminal import EXIT_USAGE, end

since_option = click.option(
    "--since",
    callback=text_to_send,
    default="now",
    metavar="WHEN",
    help="Where to start: now, all, a time span (10m: last ten minutes) or a Unix time.  [default: now]",
)
state_option = click.option(
    "--state",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Save the position in this file. After a restart, continue from there.",
)


@click.command(context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False})
@click.argument("command", nargs=-1, type=click.UNPROCESSED)
@click.option(
    "--prefix",
    callback=prefix_to_read,
    default="",
    metavar="TEXT",
    help="Print only records whose id begins with TEXT.",
)
@since_option
@state_option
@click.option("--post", "url", metavar="URL", help="Post each record to this webhook, as JSON.")
@click.option("--plain", "only_text", is_flag=True, help="With --post: send only the text of the record.")
@click.option(
    "--secret", default="", metavar="file:PATH", help="With --post: sign with this secret (whsec_...)."
)
@click.option(
    "--parallel",
    type=click.IntRange(1, 64),
    default=1,
    show_default=True,
    metavar="N",
    help="Run up to N commands or webhooks at the same time.",
)
@click.option(
    "--retries",
    type=click.IntRange(0),
    default=3,
    show_default=True,
    metavar="N",
    help="If COMMAND or the webhook fails, try again up to N times.",
)
@node_options
@json_option
def watch(
    command: tuple[str, ...],
    prefix: str,
    since: str,
    state: Path | None,
    url: str | None,
    only_text: bool,
    secret: str,
    parallel: int,
    retries: int,
    client: Client,
    as_json: bool,
) -> None:
    """Print new records as they arrive, or pass them on.

    \b
    dayfly watch
    dayfly watch --prefix alerts/
    dayfly watch --state seen.json -- ./on-record
    dayfly watch --state seen.json --post https://example.org/hook

    COMMAND runs once for each record, without a shell. It gets the text of the record on standard input, the
    id in the environment variable DAYFLY_ID, and the title in DAYFLY_ATTRIBUTE_TITLE. If COMMAND fails, it
    runs again after 1, 2, 4, ... seconds. If the last retry fails, the record is skipped.
    """
    program = shutil.which(command[0]) if command else None
    if command and program is None:
        reason = f"there is no program {command[0]!r}; check its name and PATH"
        if len(command) == 1:
            reason += f", or write --prefix {command[0]} to see only records whose id begins with that"
        end(reason, EXIT_USAGE)
    if command and url is not None:
        end("give a command or --post, not both", EXIT_USAGE)
    if url is None and (only_text or secret):
        end("--plain and --secret work only with --post", EXIT_USAGE)
    from dayfly.bridges.sink import run_command
    from dayfly.bridges.webhook import Webhook
    from dayfly.cli.watch_run import run_watch
    from node.delivery.sink import Sink

    # By its path, because Windows finds only .exe files by their name, and no .cmd.
    sink = Sink(partial(run_command, (program, *command[1:])), parallel, retries) if program else None
    if url is not None:
        sink = Sink(Webhook(url, secret, now_ms, plain=only_text).send, parallel, retries)
    run_watch(client, since, prefix, state, sink, as_json=wants_json(as_json))
