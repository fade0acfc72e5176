"""`dayfly peers` and `dayfly forget`."""

import json
from urllib.parse import quote

import click
import msgspec

from dayfly.cli.confirmation import end_unconfirmed
from dayfly.cli.options import json_option, node_options, text_to_send, wants_json
from dayfly.cli.peer_words import (
    FORGET_HINT,
    Peer,
    Peers,
    open_peers,
    other_releases,
    undialable,
    unknown_peers,
)
from dayfly.cli.reach_words import ISOLATED
from dayfly.cli.table import print_table, wrapped
from dayfly.client import Client, DayflyError
from node.http_client.errors import NodeRefused
from node.inputs.names import plain
from node.process.terminal import EXIT_USAGE, end, tell


class _PeersAsSent(msgspec.Struct):
    """The list of peers, not decoded.

    `--json` prints these entries, so that it keeps the fields that `Peer` lacks.
    """

    peers: list[object]


class _Release(msgspec.Struct):
    version: str


class _Forgotten(msgspec.Struct):
    forgotten: list[Peer]
    unconfirmed: list[str] = []
    old_disks: list[str] = []
    away: list[str] = []


@click.command()
@node_options
@json_option
def peers(client: Client, as_json: bool) -> None:
    """List the other nodes. If a node cannot be reached, show the reason."""
    with client.ask("GET", "/v1/peers") as response:
        found = response.decode(Peers)
        shown = response.decode(_PeersAsSent)
    if wants_json(as_json):
        for peer in shown.peers:
            click.echo(json.dumps(peer))
        return
    has_members = any(p.member for p in found.peers)
    watched = ["watched"] if has_members else []
    print_table(
        ["name", "address", "state", *watched, "in sync", "records", "rtt", "clock"],
        [_row(p, has_members) for p in found.peers if not p.departed],
        spare=("clock", "rtt", "records", "in sync"),
        empty=ISOLATED if found.isolated else "no peers",
    )
    for p in found.peers:
        if p.departed:
            click.echo(wrapped(p.departure))
    if any((p.state == "lost" and p.name) or (p.departed and p.member) for p in found.peers):
        click.echo(FORGET_HINT)
    if found.heard_in_vain:
        click.echo(wrapped(undialable(found.heard_in_vain)))
    click.echo(f"links: {plain(found.links)}")
    releases = _releases(client, found.peers)
    for sentence in filter(None, [releases, *open_peers(found.peers), unknown_peers(found.peers)]):
        click.echo(wrapped(sentence))
    if found.other_clusters:
        others = ", ".join(found.other_clusters)
        click.echo(wrapped(f"other clusters here: {others} (another --key-file or --cluster)"))


def _releases(client: Client, others: list[Peer]) -> str:
    if not any(peer.version for peer in others):
        return ""
    try:
        with client.ask("GET", "/v1/node") as response:
            return other_releases(others, response.decode(_Release).version)
    except DayflyError:  # A proxy may hide the route, and the list of peers is complete without it.
        return ""


def _row(p: Peer, has_members: bool) -> list[str]:
    watched = "yes" if p.down_after_s else "no"
    return [
        p.name or "-",
        f"through {p.via}" if p.via else p.address,
        "up" if p.via else p.state,
        *([watched] if has_members else []),
        {True: "yes", False: "no", None: "-"}[p.in_sync],
        "-" if p.records is None else str(p.records),
        "-" if p.rtt_ms is None else f"{p.rtt_ms:.0f} ms",
        "-" if p.offset_ms is None else f"{p.offset_ms:+d} ms",
    ]


def _texts_to_send(ctx: click.Context, param: click.Parameter, values: tuple[str, ...]) -> tuple[str, ...]:
    for value in values:
        text_to_send(ctx, param, value)
    return values


@click.command()
@click.argument("name", callback=text_to_send)
@click.argument("more", nargs=-1, metavar="[NAME]...", callback=_texts_to_send)
@node_options
@json_option
def forget(name: str, more: tuple[str, ...], client: Client, as_json: bool) -> None:
    """Forget stopped or lost nodes, on all nodes.

    \b
    dayfly forget desk
    dayfly forget web-3 web-4

    NAME is a name, an address or an id from `dayfly peers`. If the node returns, it is a member again.
    The exit code is 4 if a running or watched node has not confirmed, so name all that are gone in one call.
    """
    names = dict.fromkeys((name, *more))
    if "" in names:
        end("NAME is empty; `dayfly peers` lists the names", EXIT_USAGE)
    refusals: list[NodeRefused] = []
    unconfirmed: list[str] = []
    away: list[str] = []
    for each in names:
        try:
            found = _forget(each, client, as_json)
        except NodeRefused as refusal:
            if refusal.code not in ("not-found", "cannot-forget"):
                raise
            refusals.append(refusal)
            continue
        # A node that is forgotten now could not confirm the names before it.
        gone = {peer.name or peer.address for peer in found.forgotten}
        unconfirmed = [node for node in unconfirmed if node not in gone and node not in found.unconfirmed]
        unconfirmed += found.unconfirmed
        away += found.away
    for earlier in refusals[:-1]:
        click.echo(wrapped(f"dayfly: {earlier}"), err=True)
    if refusals:
        raise refusals[-1]
    end_unconfirmed(unconfirmed, away, "its alarm may ring there", tell, allow_away=True)


def _forget(name: str, client: Client, as_json: bool) -> _Forgotten:
    """Forget the nodes of one name, and print them. Return the node's answer."""
    with client.ask("DELETE", f"/v1/peers/{quote(name, safe='')}") as response:
        found = response.decode(_Forgotten)
        shown = response.decode(object)
    if wants_json(as_json):
        click.echo(json.dumps(shown))
    else:
        for each in dict.fromkeys(peer.name or peer.address for peer in found.forgotten):
            click.echo(wrapped(f"{each} is forgotten"))
        for each in found.old_disks:
            click.echo(wrapped(f"the old disk of {each} is forgotten"))
    return found
