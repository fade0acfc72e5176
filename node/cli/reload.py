"""`dayfly reload`."""

from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import click

from node.client.request import BadOption, NodeUnreachable, node_url
from node.inputs.names import plain

if TYPE_CHECKING:
    from node.client.local import LocalNode

_OTHERS = (
    "A node of another user, in a container or with a read-only home is not listed:\n"
    "send it SIGHUP (kill -HUP PID) and read its log, or restart it."
)


@click.command()
@click.option(
    "--node",
    "wanted",
    envvar="DAYFLY_NODE",
    default="",
    metavar="NODE",
    help="Name, port, URL or pid of the node, if you run several.  [DAYFLY_NODE]",
)
def reload(wanted: str) -> None:
    """Make your running node read its key file again.

    Run it on the node's machine, as the user who started the node. It does what SIGHUP does, and tells the
    result. The exit code is 0 if the keys were reloaded, 1 if the old ones stay, 2 if several nodes match,
    and 3 if none is found.
    """
    from node.client.local import reload_node  # imports `storage`, which other commands do not need

    node = choose(wanted.strip())
    click.echo(plain(f"{node.name}: {reload_node(node)}"))


def choose(wanted: str) -> "LocalNode":
    """Return the one node of this user that `--node` means. Raises BadOption or NodeUnreachable."""
    from node.client.local import is_elsewhere, running_nodes

    nodes = running_nodes()
    if not nodes:
        raise NodeUnreachable(f"no node of this user is running; start one with: dayfly up\n{_OTHERS}")
    matching = [node for node in nodes if not wanted or _matches(node, wanted)]
    if not matching:
        raise NodeUnreachable(f"{wanted!r} is none of this user's nodes:\n{_lines(nodes)}\n{_OTHERS}")
    if len(matching) > 1:
        matching = [node for node in matching if not is_elsewhere(node)] or matching
    if len(matching) > 1:
        raise BadOption(f"several nodes are running; choose one with --node:\n{_lines(matching)}")
    return matching[0]


def _matches(node: "LocalNode", wanted: str) -> bool:
    if wanted in (node.name, str(node.pid)):
        return True
    try:
        given, own = urlsplit(node_url(wanted)), urlsplit(node.url)
        return given.port == own.port and (given.hostname in (own.hostname, "localhost") or wanted.isdigit())
    except ValueError:
        return False


def _lines(nodes: "list[LocalNode]") -> str:
    return "\n".join(f"  {node}" for node in nodes)
