"""The commands that change records: `post` and `retract`.

Import as little as possible here, because even `dayfly --help` loads this file.
"""

import json
import sys
from datetime import datetime
from pathlib import Path
from typing import Any, NoReturn
from urllib.parse import quote, urlencode

import click

from node.cli.labels import label_options
from node.cli.options import json_option, node_options, text_to_send
from node.cli.records import now_ms, wants_json
from node.client import Client, Reach, Receipt
from node.client.request import JSON, OCTETS
from node.terminal import EXIT_PARTIAL, EXIT_USAGE, end, plain

_wait_option = click.option(
    "--wait", metavar="all|N", help="Wait until all nodes, or N nodes, have confirmed the change."
)
_timeout_option = click.option(
    "--timeout", metavar="TIME", help="Longest time for --wait, up to 60s.  [default: 2s]"
)


@click.command()
@click.argument("words", nargs=-1, metavar="[TEXT]...")
@click.option(
    "--id", callback=text_to_send, metavar="ID", help="Id of the record. By default, Dayfly creates a new id."
)
@click.option(
    "--file",
    type=click.Path(exists=True, dir_okay=False, allow_dash=True, path_type=Path),
    help="Post the content of this file. - is standard input.",
)
@click.option(
    "--sign", "key_file", type=click.Path(path_type=Path), help="Sign the record with the key in this file."
)
@label_options
@click.option("--ttl", metavar="TIME", help="How long the record lives, such as 10m.")
@_wait_option
@_timeout_option
@node_options
@json_option
def post(
    words: tuple[str, ...],
    id: str | None,
    file: Path | None,
    key_file: Path | None,
    attributes: dict[str, str],
    ttl: str | None,
    wait: str | None,
    timeout: str | None,
    client: Client,
    as_json: bool,
) -> None:
    """Post a text, a file or standard input as one record.

    \b
    dayfly post hello
    dayfly post --id alerts/door --title Door --priority high "the door is open"
    date | dayfly post --ttl 10m

    With --wait, the exit code is 4 if too few nodes have the record before the time is over.
    """
    if words and file is not None:
        end("give a text or --file, not both", EXIT_USAGE)
    query = _waiting(wait, timeout)
    if file is not None and file != Path("-"):
        body = file.read_bytes()
    elif words and words != ("-",):
        body = " ".join(words).encode("utf-8", "surrogateescape")
    else:
        body = _standard_input()
    path = "/v1/records" if id is None else f"/v1/records/{quote(id, safe='')}"
    method, kind = "POST" if id is None else "PUT", OCTETS
    if key_file is not None or attributes or ttl is not None:
        method, path, kind = "POST", "/v1/records", JSON
        body = _record_json({"id": id, "attributes": attributes, "ttl": ttl}, body, key_file)
    with client.ask(method, path + query, body, content_type=kind, repeatable=id is not None) as response:
        receipt, shown = response.decode(Receipt), response.decode(dict[str, Any])
    if wants_json(as_json):
        click.echo(json.dumps(shown))
    else:
        what = "was already there" if receipt.result == "exists" else "posted"
        expires = datetime.fromtimestamp(receipt.expires_at / 1000).strftime("%a %H:%M:%S")
        click.echo(
            f"{plain(receipt.id)}  {what}, {receipt.size} bytes, expires {expires}{_reached(receipt.reach)}"
        )
    if receipt.reach is not None and response.status == 202:
        _end_partial(receipt.reach, wait, "have the record")


def _standard_input() -> bytes:
    """Read the text to post from standard input. At a terminal, tell the user how to end the text."""
    if sys.stdin.isatty():
        click.echo("Type the text. To post it, press Ctrl-D on an empty line. Ctrl-C cancels.", err=True)
    return sys.stdin.buffer.read()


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
    """Take back the text with this id. All nodes delete it.

    \b
    dayfly retract alerts/door
    dayfly retract --wait all alerts/door

    Whoever has read the text still has it. The id cannot be used again until the time that the command
    prints.

    With --wait, the exit code is 4 if too few nodes have deleted the text before the time is over.
    """
    request: dict[str, Any] = {"id": id, "raw": "", "attributes": {}, "ttl": None}
    if key_file is not None:
        _sign(request, key_file)
    headers = {"dayfly-signature": request["signature"]} if key_file is not None else {}
    path = f"/v1/records/{quote(id, safe='')}{_waiting(wait, timeout)}"
    with client.ask("DELETE", path, headers=headers) as response:
        receipt, shown = response.decode(Receipt), response.decode(dict[str, Any])
    if wants_json(as_json):
        click.echo(json.dumps(shown))
    else:
        free = datetime.fromtimestamp(receipt.expires_at / 1000).strftime("%a %H:%M:%S")
        click.echo(f"{plain(id)}  taken back{_reached(receipt.reach)}; the id is free again {free}")
        if not receipt.held:
            click.echo("This node did not know the id. Check it for a typing error.")
        click.echo("Whoever has read the text still has it. If it was a password, change it.")
    if receipt.reach is not None and response.status == 202:
        _end_partial(receipt.reach, wait, "have deleted the text")


def _waiting(wait: str | None, timeout: str | None) -> str:
    """Return the query that asks a node to wait for other nodes, or an empty text."""
    if timeout is not None and wait is None:
        end("--timeout works only with --wait; add --wait all", EXIT_USAGE)
    query = urlencode({k: v for k, v in (("wait", wait), ("timeout", timeout)) if v is not None})
    return f"?{query}" if query else ""


def _reached(reach: Reach | None) -> str:
    return "" if reach is None else f", on {reach.ok} of {reach.of} nodes after {reach.ms} ms"


def _end_partial(reach: Reach, wait: str | None, done: str) -> NoReturn:
    """Exit with an error, because fewer nodes have confirmed the change than `--wait` asked for."""
    if reach.ok == reach.of:
        end(f"--wait asked for {wait} nodes, but the cluster has only {reach.of}", EXIT_PARTIAL)
    end(f"only {reach.ok} of {reach.of} nodes {done} so far; the others follow later", EXIT_PARTIAL)


def _record_json(record: dict[str, Any], body: bytes, key_file: Path | None) -> bytes:
    """Return a record as JSON, ready to be posted. Sign it if there is a file with a key."""
    try:
        record["raw"] = body.decode()
    except UnicodeError:
        end(
            "with these options, the text must be UTF-8; encode binary data first, such as base64", EXIT_USAGE
        )
    if key_file is not None:
        _sign(record, key_file)
    return json.dumps({name: value for name, value in record.items() if value is not None}).encode()


def _sign(record: dict[str, Any], key_file: Path) -> None:
    """Add a signature to a record. If the record has no id, create one first, because the signature covers
    the id, too."""
    from node.new_id import new_id
    from node.settings.key_files import KeyFileError
    from node.settings.signing_keys import read_signer
    from node.settings.values import duration_s
    from validator import LabelError, write_label

    attributes: dict[str, str] = {**record["attributes"]}
    try:
        signer = read_signer(key_file)
        if record["ttl"] is not None:
            attributes["ttl"] = str(round(duration_s(record["ttl"])))
        label = write_label(attributes)
    except (KeyFileError, LabelError, ValueError) as error:
        end(str(error), EXIT_USAGE)
    if record["id"] is None:
        record["id"] = signer.prefix + new_id(now_ms())
    if not record["id"].startswith(signer.prefix):
        end(f"--id: with this key, an id must begin with {signer.prefix!r}", EXIT_USAGE)
    record["signature"] = signer.sign(record["id"], record["raw"], label)
