"""`dayfly list` and `dayfly watch`."""

import shutil
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, Literal

import click
import msgspec

from node.cli.attributes import headline, manifest_in
from node.cli.options import json_option, node_options, text_to_send, wants_json
from node.cli.series.folding import READ_RECORDS_MAX, fold
from node.cli.series.plans import print_waiting
from node.cli.table import byte_size, print_table, time_span
from node.client import Client, FileView, NodeRefused, ReceivedRecord
from node.terminal import EXIT_USAGE, end, shown_json


@click.command("list")
@click.option(
    "--since",
    callback=text_to_send,
    metavar="WHEN",
    help="List only records after this: a time span (10m: last ten minutes), a Unix time or a cursor.",
)
@click.option(
    "--prefix", callback=text_to_send, metavar="TEXT", help="List only records whose id begins with TEXT."
)
@click.option(
    "--search",
    callback=text_to_send,
    metavar="TEXT",
    help="List only records with TEXT in their id or text. Upper and lower case are the same.",
)
@click.option("--last", type=click.IntRange(1), metavar="N", help="List only the newest N records.")
@click.option("--limit", "first", type=click.IntRange(1), hidden=True, help="List only the oldest N records.")
@click.option("--files", is_flag=True, help="List only files, and how much of each the node holds.")
@click.option("--waiting", is_flag=True, help="List messages for later, and expected or late reports.")
@node_options
@json_option
def list_records(
    since: str | None,
    prefix: str | None,
    search: str | None,
    last: int | None,
    first: int | None,
    files: bool,
    waiting: bool,
    client: Client,
    as_json: bool,
) -> None:
    """List the records that have not expired, oldest first.

    \b
    dayfly list
    dayfly list --since 10m --prefix alerts/
    dayfly list --search door --last 20
    dayfly list --files
    dayfly list --waiting

    On a terminal, the command lists the newest records that fit, unless you give --last. A series is one row
    with its newest value, except in a search.
    """
    if waiting:
        if since or search or last or first or files:
            end("--waiting works only with --prefix; leave out the other filters", EXIT_USAGE)
        _list_waiting(client, prefix or "", wants_json(as_json))
        return
    if first and last:
        end("give --limit for the oldest records or --last for the newest, not both", EXIT_USAGE)
    as_json = wants_json(as_json)
    # The other lines are the header, the hint below the table, and the next prompt.
    fitting = None if as_json or last or first else max(shutil.get_terminal_size().lines - 3, 1)
    if not (as_json or files or search or first):
        _list_folded(client, since, prefix, last or fitting or 1, None if last else READ_RECORDS_MAX)
        return
    # One more than fits, to learn whether there are older ones.
    limit = fitting + 1 if fitting else last
    kind = FileView if files else ReceivedRecord
    what: Literal["records", "files"] = "files" if files else "records"
    with client.ask_list(
        what, since=since, prefix=prefix, search=search, first=first, last=limit
    ) as response:
        items: Iterator[tuple[bytes, Any]] = response.items(kind)
        found = reversed([*items]) if limit else items
        if as_json:
            for line, _ in found:
                click.echo(shown_json(line))
            return
        listed = [item for _, item in found]
    shown = listed[-fitting:] if fitting else listed
    if files:
        _print_files(shown)
    else:
        _print_records([(record.id, record) for record in shown])
    if fitting and len(listed) > fitting:
        click.echo(f"There are older {what}. To see them, use --last N or --search TEXT.")


def _list_waiting(client: Client, prefix: str, as_json: bool) -> None:
    rows = client.series(prefix=prefix, waiting=True)
    if not as_json:
        print_waiting([*rows], now_ms())
        return
    for row in rows:
        click.echo(shown_json(msgspec.json.encode(row)))


def _list_folded(
    client: Client, since: str | None, prefix: str | None, rows_max: int, read_max: int | None
) -> None:
    # Most listings have no series, and need only the first request.
    limit = rows_max + 1
    while True:
        with client.ask_list("records", since=since, prefix=prefix, last=limit) as response:
            records = [record for _, record in response.items(ReceivedRecord)]
        rows, more = fold(records, rows_max)
        if more or len(records) < limit or limit == read_max:
            break
        limit = limit * 16 if read_max is None else min(limit * 16, read_max)
    more |= len(records) == limit
    if prefix and not since and not prefix.endswith("/"):
        # The id of a value of `home/temp` need not begin with `home/t`.
        with suppress(NodeRefused):  # a node of an earlier release
            named = islice(client.series(prefix=prefix), max(rows_max - len(rows), 0))
            rows |= {row.name: row.newest for row in named if row.newest}
        rows = dict(sorted(rows.items(), key=lambda row: row[1].time_stamp))
    _print_records([*rows.items()])
    if more and read_max:
        click.echo("There are older records. To see them, use --last N or --search TEXT.")


def _print_records(listed: Sequence[tuple[str, ReceivedRecord]]) -> None:
    print_table(
        ["id", "age", "left", "bytes", "text"],
        [[name, *_age_and_left(r), str((manifest_in(r) or r).size), headline(r)] for name, r in listed],
        spare=("bytes", "left", "age"),
        cut=True,
        empty="no records",
    )


def _print_files(listed: Sequence[FileView]) -> None:
    print_table(
        ["id", "age", "left", "size", "here", "name"],
        [
            [f.id, *_age_and_left(f), byte_size(f.size), f"{f.chunks_here * 100 // f.chunks}%", f.name]
            for f in listed
        ],
        spare=("age", "left", "here"),
        cut=True,
        empty="no files",
    )


def _age_and_left(item: ReceivedRecord | FileView) -> tuple[str, str]:
    at_ms = now_ms()
    return time_span(at_ms - item.time_stamp), time_span(item.expires_at - at_ms)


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
    callback=text_to_send,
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
        hint = f", or write --prefix {command[0]} to see only records whose id begins with that"
        reason = f"there is no program {command[0]!r}; check its name and PATH"
        end(reason + hint * (len(command) == 1), EXIT_USAGE)
    if command and url is not None:
        end("give a command or --post, not both", EXIT_USAGE)
    if url is None and (only_text or secret):
        end("--plain and --secret work only with --post", EXIT_USAGE)
    from node.bridges.sink import Sink, run_command
    from node.bridges.webhook import Webhook
    from node.cli.watch import run_watch

    # By its path, because Windows finds only .exe files by their name, and no .cmd.
    sink = Sink(partial(run_command, (program, *command[1:])), parallel, retries) if program else None
    if url is not None:
        sink = Sink(Webhook(url, secret, now_ms, plain=only_text).send, parallel, retries)
    run_watch(client, since, prefix, state, sink, as_json=wants_json(as_json))


def now_ms() -> int:
    return int(datetime.now().timestamp() * 1000)
