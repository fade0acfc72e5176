"""`dayfly reload`."""

from urllib.parse import urlsplit

import click

from dayfly.client.request import BadOption, node_url
from dayfly.running.local import LocalNode, is_elsewhere, reload_node, running_nodes
from node.http_client.advice import START_ADVICE
from node.http_client.errors import NodeUnreachable
from node.inputs.names import plain

_DEMO = (
    "The demo (./scripts/launch) has no tokens and no destinations, and does not\n"
    "count. If it runs, stop it first, because it uses the same port."
)
_OTHERS = (
    "A node of another user, in a container or with a read-only home is not listed:\n"
    "send it SIGHUP (kill -HUP PID) and read its log, or restart it."
)
OTHER_USERS = (
    "A node of another user is not listed: run the command as that user.\n"
    "Container:   docker exec CONTAINER dayfly ...\n"
    "System unit: sudo -u dayfly env XDG_STATE_HOME=/run dayfly ..."
)


own_node_option = click.option(
    "--node",
    "wanted",
    envvar="DAYFLY_NODE",
    default="",
    metavar="NODE",
    help="Name, port, URL or pid of the node, if you run several.  [DAYFLY_NODE]",
    callback=lambda _context, _option, text: text.strip(),
)


@click.command()
@own_node_option
def reload(wanted: str) -> None:
    """Make your running node read its keys, tokens and certificate again.

    It reads --key-file, --tokens-file, --http-cert, --http-key and secrets given as file:PATH, and
    disconnects clients whose secret is no longer valid. Run it on the node's machine, as the user who started
    the node. It does what SIGHUP does, and tells the result. The exit code is 0 if all was reloaded, 1 if an
    old key, secret or certificate stays in use, 2 if several nodes match, and 3 if none is found.
    """
    node = choose(wanted, _OTHERS)
    click.echo(plain(f"{node.name}: {reload_node(node)}"))


def choose(wanted: str, others: str = OTHER_USERS) -> LocalNode:
    """Return the one node of this user that `--node` means. Raises BadOption or NodeUnreachable."""
    nodes = running_nodes()
    if not nodes:
        raise NodeUnreachable(f"no node of this user is running{START_ADVICE}\n{_DEMO}\n{others}")
    matching = [node for node in nodes if not wanted or _matches(node, wanted)]
    if not matching:
        raise NodeUnreachable(f"{wanted!r} is none of this user's nodes:\n{_lines(nodes)}\n{others}")
    if len(matching) > 1:
        matching = [node for node in matching if not is_elsewhere(node)] or matching
    if len(matching) > 1:
        raise BadOption(f"several nodes are running; choose one with --node:\n{_lines(matching)}")
    return matching[0]


def _matches(node: LocalNode, wanted: str) -> bool:
    if wanted in (node.name, str(node.pid)):
        return True
    try:
        given = urlsplit(node_url(wanted))
        own = urlsplit(node.url)
        return given.port == own.port and (given.hostname in (own.hostname, "localhost") or wanted.isdigit())
    except ValueError:
        return False


def _lines(nodes: list[LocalNode]) -> str:
    return "\n".join(f"  {node}" for node in nodes)
