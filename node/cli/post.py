"""`dayfly post`, `dayfly set` and `dayfly retract`."""

import json
import os
import re
import sys
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from io import BufferedReader
from itertools import pairwise
from pathlib import Path
from typing import IO, Any, NoReturn, cast

import click
import msgspec

from node.cli.attributes import attribute_options
from node.cli.options import json_option, node_options, text_to_send, wants_json
from node.cli.pasted import plain_record
from node.cli.peer_words import ISOLATED, listed, tell_lost
from node.cli.records import now_ms
from node.cli.series.plans import delay_option, print_plan
from node.client import Client, NodeRefused, NodeUnreachable, Reach, Receipt
from node.client.ids import default_prefix
from node.client.request import NodeResponse
from node.client.series import OLD_NODE, OLD_NODE_REASON, SeriesRequests
from node.inputs.names import plain
from node.inputs.text import NotText, decode, sniff
from node.new_id import new_id, new_ids
from node.system import END_OF_INPUT
from node.terminal import EXIT_PARTIAL, EXIT_REFUSED, EXIT_USAGE, end, tell
from validator import RAW_BYTES_MAX

_wait_option = click.option(
    "--wait",
    callback=text_to_send,
    metavar="all|N",
    help="Wait until all nodes, or N nodes, have confirmed the change.",
)
_timeout_option = click.option(
    "--timeout",
    callback=text_to_send,
    metavar="TIME",
    help="Longest time for --wait, up to 60s.  [default: 2s]",
)


def _due_time(_ctx: click.Context, _param: click.Parameter, value: str | None) -> datetime | None:
    """Click callback. The command resolves the time, because the node may be in another zone."""
    if value is None:
        return None
    from node.inputs.times import future_ms

    try:
        due_ms = future_ms(value, now_ms())
        return datetime.fromtimestamp(due_ms / 1000, UTC)
    except (ValueError, OverflowError, OSError) as error:
        raise click.BadParameter(str(error)) from None


@click.command()
@click.argument("words", nargs=-1, metavar="[TEXT]...")
@click.option(
    "--id", callback=text_to_send, metavar="ID", help="Id of the record. By default, Dayfly creates a new id."
)
@click.option(
    "--prefix", callback=text_to_send, default="", metavar="TEXT", help="Begin each id with this text."
)
@click.option(
    "--lines",
    is_flag=True,
    help='Post each line as a record. With --json, a line is {"raw": ..., "id": ...}.',
)
@click.option(
    "--file",
    type=click.Path(exists=True, dir_okay=False, allow_dash=True, path_type=Path),
    help="Post the content of this file. - is standard input.",
)
@click.option(
    "--sign", "key_file", type=click.Path(path_type=Path), help="Sign the record with the key in this file."
)
@attribute_options
@click.option("--ttl", callback=text_to_send, metavar="TIME", help="How long the record lives, such as 10m.")
@click.option("--in", "delay", callback=delay_option, metavar="TIME", help="Post it later, such as in 3d.")
@click.option(
    "--at",
    callback=_due_time,
    metavar="WHEN",
    help="Post it at a time in your zone, such as 'friday 10am'.",
)
@_wait_option
@_timeout_option
@node_options
@json_option
def post(
    words: tuple[str, ...],
    id: str | None,
    prefix: str,
    lines: bool,
    file: Path | None,
    key_file: Path | None,
    attributes: dict[str, str],
    ttl: str | None,
    delay: str | None,
    at: datetime | None,
    wait: str | None,
    timeout: str | None,
    client: Client,
    as_json: bool,
) -> None:
    """Post a text, a file or standard input as one record.

    \b
    dayfly post hello
    dayfly post --prefix alerts/ --title Door --priority high "the door is open"
    date | dayfly post --ttl 10m
    dayfly post --in 3d --prefix home/ "put out the bins"
    journalctl -f -o cat | dayfly post --lines --prefix logs/

    With --in or --at, --id is a name: posting it again replaces the message, and `dayfly retract` cancels it.

    With --wait, the exit code is 4 if too few nodes have the record before the time is over.
    """
    if words and file is not None:
        end("give a text or --file, not both", EXIT_USAGE)
    query = _waiting(wait, timeout)
    if is_later := delay is not None or at is not None:
        _check_later(delay, at, {"--lines": lines, "--wait": wait, "--sign": key_file})
    if lines:
        if words not in ((), ("-",)) or id is not None or wait is not None:
            end("--lines reads standard input or --file; leave out the text, --id and --wait", EXIT_USAGE)
        _post_lines(client, file, {"id": prefix, "attributes": attributes, "ttl": ttl}, key_file, as_json)
    if prefix:
        id = prefix + (id or new_id(now_ms()))
    raw = _text(words, file)
    if is_later:
        print_plan(client.schedule(raw, delay=delay, at=at, name=id, attributes=attributes, ttl=ttl), as_json)
        return
    record: dict[str, Any] = {"id": id, "raw": raw, "attributes": attributes or None, "ttl": ttl}
    if key_file is not None:
        _signing(key_file, client)(record)
    with client.ask_post(query=query, **record) as response:
        response.read()
    _print_receipt(response, None, wait, as_json)


def _check_later(delay: str | None, at: datetime | None, others: dict[str, object]) -> None:
    if delay is not None and at is not None:
        end("give --in or --at, not both", EXIT_USAGE)
    for option in filter(others.get, others):
        end(f"a message for later does not work with {option}; leave that out", EXIT_USAGE)


class _TakesNegativeNumbers(click.Command):
    """`-3.5` is a value. Click's `ignore_unknown_options` would also store a mistyped option."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        valued = {opt for p in self.params if isinstance(p, click.Option) and not p.is_flag for opt in p.opts}
        # No argument can hold a NUL, so it hides the dash while click parses.
        marked = [
            each if before in valued else re.sub(r"^(?=-\.?[0-9])", "\0", each)
            for before, each in pairwise(["", *args])
        ]
        rest = super().parse_args(ctx, marked)
        if not ctx.resilient_parsing:
            ctx.params["name"] = ctx.params["name"].removeprefix("\0")
            ctx.params["words"] = tuple(word.removeprefix("\0") for word in ctx.params["words"])
        return rest


@click.command("set", cls=_TakesNegativeNumbers)
@click.argument("name", callback=text_to_send)
@click.argument("words", nargs=-1, metavar="[VALUE]...")
@click.option(
    "--sign", "key_file", type=click.Path(path_type=Path), help="Sign the value with the key in this file."
)
@attribute_options
@click.option("--ttl", callback=text_to_send, metavar="TIME", help="How long the value lives, such as 10m.")
@_wait_option
@_timeout_option
@node_options
@json_option
def set_value(
    name: str,
    words: tuple[str, ...],
    key_file: Path | None,
    attributes: dict[str, str],
    ttl: str | None,
    wait: str | None,
    timeout: str | None,
    client: Client,
    as_json: bool,
) -> None:
    """Give a name a new value. `dayfly get` prints the newest.

    \b
    dayfly set home/temp 21.5
    date | dayfly set clock/now

    Earlier values stay until they expire. A message or alarm that waits under this name is cancelled.
    """
    query = _waiting(wait, timeout)
    with SeriesRequests(client.ask, now_ms).ask_set(
        name, _text(words, None), attributes, ttl, key_file, query
    ) as response:
        response.read()
    _print_receipt(response, name, wait, as_json)


def _print_receipt(response: NodeResponse, name: str | None, wait: str | None, as_json: bool) -> None:
    receipt, shown = response.decode(Receipt), response.decode(dict[str, Any])
    if wants_json(as_json):
        click.echo(json.dumps(shown))
    else:
        what = "set" if name else "was already there" if receipt.result == "exists" else "posted"
        expires = datetime.fromtimestamp(receipt.expires_at / 1000).strftime("%a %H:%M:%S")
        click.echo(
            f"{plain(name or receipt.id)}  {what}, {receipt.size} bytes, expires {expires}"
            + _reached(receipt.reach)
        )
    tell_lost(receipt.reach, "may lack the record")
    if receipt.reach is not None and response.status == 202:
        _end_partial(receipt.reach, wait, "have the record")


def _post_lines(
    client: Client, file: Path | None, common: dict[str, Any], key_file: Path | None, is_json: bool
) -> NoReturn:
    """`common` has the attributes, TTL and id prefix of all records."""
    from node.bridges.lines import post_lines

    ids, sign = new_ids(now_ms), key_file and _signing(key_file)
    made_prefix = ""
    if not common["id"]:
        with suppress(NodeRefused, NodeUnreachable):  # the posts wait for the node, or report it
            made_prefix = default_prefix(client.ask)

    def complete(own: dict[str, Any]) -> dict[str, Any]:
        record = common | own | {"id": common["id"] + (own.get("id") or made_prefix + next(ids))}
        record["attributes"] = common["attributes"] | own.get("attributes", {})
        if sign:
            sign(record)
        return {name: value for name, value in record.items() if value not in (None, {})}

    with click.open_file(file or "-", "rb") as source:
        read: Callable[[int], bytes] = partial(os.read, source.fileno())
        if source.isatty():
            tell(f"each line that you type is posted; {END_OF_INPUT} ends")
            read = cast("BufferedReader", source).read1  # the descriptor of a Windows console is not UTF-8
        posted, refused = post_lines(client, read, complete, tell, is_json)
    if sys.stdout.isatty():
        click.echo(f"{posted} of {posted + refused} lines posted")
    sys.exit(EXIT_REFUSED if refused else 0)


def _text(words: tuple[str, ...], file: Path | None) -> str:
    if words and words != ("-",):
        name, data = "the text", " ".join(words).encode("utf-8", "surrogateescape")
    else:
        name = "standard input" if file in (None, Path("-")) else str(file)
        try:
            with click.open_file(file or "-", "rb") as source:
                data = _read(source, name)
        except OSError as error:
            end(f"cannot read {name}: {error.strerror}", EXIT_USAGE)
    try:
        text = decode(data)
    except NotText as error:
        advice = "; to share a file, use dayfly send" * error.binary
        end(f"refused (bad-request): {name} {error}{advice}", EXIT_REFUSED)
    if len(text.encode()) > RAW_BYTES_MAX:
        _end_too_long(name)
    return text


def _read(source: IO[bytes], name: str) -> bytes:
    if source.isatty():
        click.echo("Type the text. To post it, press Ctrl-D on an empty line. Ctrl-C cancels.", err=True)
    most = RAW_BYTES_MAX + 3  # with a byte-order mark
    data = source.read(most + 1)
    if len(data) > most and sniff(data)[0].startswith(("utf-16", "utf-32")):
        most = 4 * (RAW_BYTES_MAX + 1)
        data += source.read(most + 1 - len(data))
    if len(data) > most:
        _end_too_long(name)
    return data


def _end_too_long(name: str) -> NoReturn:
    limit = f"{RAW_BYTES_MAX} bytes (1 MiB), the limit of a text"
    end(f"refused (too-large): {name} has more than {limit}; use dayfly send, or --lines", EXIT_REFUSED)


@click.command()
@click.argument("id", callback=text_to_send)
@click.option(
    "--sign", "key_file", type=click.Path(path_type=Path), help="Sign the request with the key in this file."
)
@_wait_option
@_timeout_option
@node_options
@json_option
def retract(
    id: str, key_file: Path | None, wait: str | None, timeout: str | None, client: Client, as_json: bool
) -> None:
    """Take back a text, or a series with its plan, on all nodes.

    \b
    dayfly retract alerts/door
    dayfly retract --wait all alerts/door

    Whoever has read the text still has it. The id cannot be used again until the time that the command
    prints. The name of a series can get a new value at once.

    With --wait, the exit code is 4 if too few nodes have deleted the text before the time is over.
    """
    query = _waiting(wait, timeout)
    if key_file is not None:
        _signing(key_file)  # a bad key is named before any node is asked
    if not (is_series := _is_series(client, id)):
        held = _retract_record(client, id, key_file, query, as_json)
        if is_series is None and not held:
            tell(f"if {id!r} is a name, its values and its plan remain: {OLD_NODE_REASON}")
    elif key_file is None:
        _retract_series(client, id, query, as_json)
    else:  # a signature covers one id
        for value in [*client.history(id)][::-1]:
            _retract_record(client, value.id, key_file, query, as_json)
        if (state := SeriesRequests(client.ask, now_ms).state_of(id)) and (state.plan or state.late_since):
            _retract_series(client, id, query, as_json)  # nodes that take plans can sign


def _is_series(client: Client, name: str) -> bool | None:
    """None if the node is too old to know."""
    if name and plain_record(client, name):
        return False
    try:
        return SeriesRequests(client.ask, now_ms).state_of(name) is not None
    except NodeRefused as refused:
        if refused.code == OLD_NODE:
            return None
        if refused.code == "bad-request":  # no id can be so, which the retraction will explain
            return False
        raise


def _retract_series(client: Client, name: str, query: dict[str, str | None], as_json: bool) -> None:
    with SeriesRequests(client.ask, now_ms).ask_retract(name, query) as response:
        shown = response.decode(dict[str, Any])
    reach: Reach | None = msgspec.convert(shown.get("reach"), Reach | None)
    if wants_json(as_json):
        click.echo(json.dumps(shown))
    else:
        click.echo(f"{plain(name)}  taken back, with all values and any plan{_reached(reach)}")
    tell_lost(reach, "may still serve the values")
    if reach is not None and response.status == 202:
        _end_partial(reach, query["wait"], "have deleted the values")
    if reach is None and query["wait"] is not None:
        end("the node has taken the series back, but did not confirm that others have", EXIT_PARTIAL)


def _retract_record(
    client: Client, id: str, key_file: Path | None, query: dict[str, str | None], as_json: bool
) -> bool:
    """Return whether the node knew the id."""
    request: dict[str, Any] = {"id": id, "raw": "", "attributes": {}, "ttl": None}
    if key_file is not None:
        _signing(key_file)(request)
    with client.ask_retract(id, query, signature=request.get("signature")) as response:
        receipt, shown = response.decode(Receipt), response.decode(dict[str, Any])
    if wants_json(as_json):
        click.echo(json.dumps(shown))
    else:
        free = datetime.fromtimestamp(receipt.expires_at / 1000).strftime("%a %H:%M:%S")
        click.echo(f"{plain(id)}  taken back{_reached(receipt.reach)}; the id is free again {free}")
        if not receipt.held:
            click.echo("This node did not know the id. Check it for a typing error.")
        click.echo("Whoever has read the text still has it. If it was a password, change it.")
    tell_lost(receipt.reach, "may still serve the text")
    if receipt.reach is not None and response.status == 202:
        _end_partial(receipt.reach, query["wait"], "have deleted the text")
    return bool(receipt.held)


def _waiting(wait: str | None, timeout: str | None) -> dict[str, str | None]:
    """Return the URL parameters as typed: the node validates them."""
    if timeout is not None and wait is None:
        end("--timeout works only with --wait; add --wait all", EXIT_USAGE)
    return {"wait": wait, "timeout": timeout}


def _reached(reach: Reach | None) -> str:
    if reach is None:
        return ""
    vias = [peer.via for peer in reach.peers if peer.via]
    far = f" ({len(vias)} through {plain(listed(sorted({*vias})))})" if vias else ""
    return f", on {reach.ok} of {reach.of} nodes after {reach.ms} ms{far}"


def _end_partial(reach: Reach, wait: str | None, done: str) -> NoReturn:
    if reach.isolated:
        end(f"{ISOLATED}; the others follow when a link is back; run `dayfly doctor`", EXIT_PARTIAL)
    if reach.ok == reach.of:
        end(f"--wait asked for {wait} nodes, but the cluster has only {reach.of}", EXIT_PARTIAL)
    end(f"only {reach.ok} of {reach.of} nodes {done} so far; the others follow later", EXIT_PARTIAL)


def _signing(key_file: Path, client: Client | None = None) -> Callable[[dict[str, Any]], None]:
    """Return a function that signs a record in place, first giving it an id, which the signature covers."""
    from node.client.signing import KeyFileSigner, stored_attributes

    signer = KeyFileSigner(key_file)

    def sign(record: dict[str, Any]) -> None:
        attributes = stored_attributes(record["attributes"] or {}, record["ttl"])
        if record["id"] is None:
            prefix = default_prefix(client.ask, signer.prefix) if client else signer.prefix
            record["id"] = prefix + new_id(now_ms())
        if not record["id"].startswith(signer.prefix):
            end(
                f"with this key, an id must begin with {signer.prefix!r}; change --id or --prefix", EXIT_USAGE
            )
        record["signature"] = signer.sign(record["id"], record["raw"], attributes)

    return sign
