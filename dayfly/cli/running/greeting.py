"""What a node says when it is up: its addresses, who may read and post, and which other nodes are open."""

import sys
import textwrap
from collections.abc import Sequence
from urllib.parse import urlsplit

import msgspec
import trio

from cluster.address import WILDCARD_HOSTS, format_address, is_loopback
from cluster.discovery.multicast import own_addresses
from cluster.tokens.access import NodeAccess, anonymous_prefixes
from dayfly.cli.peer_words import Peer, anonymous_rights, open_peers, unknown_peers
from eventbus import Event, PeerUp
from eventbus.log import Logger
from node.apps.media.programs import NO_ENCODING
from node.inputs.names import plain
from node.node import Node
from node.process.logs import log_output
from node.settings.config import Config
from node.settings.exposure import client_urls, exposed_endpoints, is_local_only, phone_urls, start_warnings
from node.system import confines_programs

_log = Logger("dayfly.node")

# Nodes that are reached through others appear without an event.
PEERS_CHECK_S = 10.0

# Between two looks, so that a peer that restarts in a loop cannot fill the log.
PEERS_PAUSE_S = 1.0


def greeting(config: Config, name: str, url: str, peer_port: int, addresses: Sequence[str]) -> str:
    """Return the text for a terminal. `url` is the HTTP listener's, `addresses` are this machine's IPs."""
    only_here = is_local_only(config.peer)
    join = ""
    if config.multicast is None:  # the new node has to be told where this one is
        join = f" --join {format_address(config.peer[0] if only_here else 'THIS-HOST', peer_port)}"
    if config.private and (config.key_file or config.key):
        more = "dayfly invite"
    elif only_here:
        more = (
            f"repeat the command with --http {config.http[1] + 1}{join or '. For other machines, use --lan.'}"
        )
    else:
        more = "repeat the command on another machine" + (join and f" with{join}")
    return (
        f"{name} is up in the cluster {config.cluster!r}. Ctrl-C stops it.\n"
        f"Dashboard: {client_urls(config, url, addresses)[0]}/\n"
        f"Add a node: {more}\n{_wrapped('Access: ' + _who(config))}"
        + _phone(config, url, addresses)
        + "".join(_wrapped(f"WARNING: {warning}") for warning in start_warnings(config))
    )


def _phone(config: Config, url: str, addresses: Sequence[str]) -> str:
    servers = phone_urls(config, url, addresses)
    listener = urlsplit(url)
    command = "dayfly phone"
    needs_https = listener.scheme == "https" and not config.http_plain
    if needs_https or listener.hostname not in (*WILDCARD_HOSTS, "127.0.0.1"):
        command += f" --node {client_urls(config, url, addresses)[0]}"
    elif listener.port != 8080:
        command += f" --node {listener.port}"
    if not servers:
        return f"Phone: none can reach this node. For the fix: {command}\n"
    return _wrapped(f"Phone: {servers[0]} in the ntfy app, or scan the code of") + f"  {command}\n"


def _who(config: Config) -> str:
    access = config.access
    anybody = "anybody who reaches it" if exposed_endpoints(config) else "anybody on this machine"
    if not access.is_open:
        return f"clients of this node need a token to read and to post{config.why_private}."
    if access.anyone_reads and access.anyone_posts:
        return f"{anybody} can post and read."
    protected = "posting" if access.anyone_reads else "reading"
    return f"{anybody} can {access.open_rights}; {protected} needs a token."


def log_start(node: Node) -> None:
    """Greet on a terminal, log otherwise."""
    config = node.config
    status = node.cluster.status()
    addresses = [] if is_loopback(config.http[0]) else own_addresses()
    if _is_watched(config):
        log_output.write(greeting(config, node.name, node.http_urls[0], node.cluster.port, addresses))
    else:
        _log.info(
            "node up",
            name=node.name,
            http=node.http_urls[0],
            peer=node.peer_address,
            cluster=config.cluster,
            announced_on=status.announced_on,
            links=str(status.links),
            access=_who(config),
        )
        for warning in start_warnings(config):
            _log.warning(warning)
    for sentence in anonymous_rights(anonymous_prefixes(node.tokens.anonymous(), node.wall_ms())):
        _warn(config, sentence)
    if not is_local_only(config.http) and not _is_watched(config):
        server = " or ".join(client_urls(config, node.http_urls[0], addresses))
        _log.info("for notifications on your phone, type this server into the ntfy app", server=server)
    if config.encoders and not confines_programs():
        _log.info(NO_ENCODING)


async def name_open_peers(node: Node) -> None:
    """Complete the greeting as peers appear. Runs until it is cancelled."""
    config = node.config
    linked = trio.Event()
    named = set[tuple[str, NodeAccess | None]]()
    if config.access == NodeAccess() and not _is_watched(config):
        return

    def hear(events: Sequence[Event]) -> None:
        if type(events[0]) is PeerUp:
            linked.set()

    node.bus.listen(hear)
    while True:
        linked = trio.Event()
        views = [view for view in node.cluster.status().peers if view.is_running]
        new = msgspec.convert(
            [view for view in views if (view.id, view.access) not in named], list[Peer], from_attributes=True
        )
        named = {(view.id, view.access) for view in views}
        leaks = [peer for peer in new if peer.access and peer.access.undercuts(config.access)]
        for sentence in open_peers(leaks):
            _warn(config, f"{sentence}, which opens the whole cluster; set --private there")
        if config.access != NodeAccess() and (sentence := unknown_peers(new)):
            _warn(config, f"{sentence}; run `dayfly doctor` there")
        if _is_watched(config):
            for sentence in open_peers([peer for peer in new if peer not in leaks]):
                log_output.write(_wrapped(f"Access: {sentence}, too."))
        await trio.sleep(PEERS_PAUSE_S)
        with trio.move_on_after(PEERS_CHECK_S):
            await linked.wait()


def _is_watched(config: Config) -> bool:
    return sys.stderr.isatty() and config.log_format != "json"


def _warn(config: Config, warning: str) -> None:
    if _is_watched(config):
        log_output.write(_wrapped(f"WARNING: {warning}"))
    else:
        _log.warning(warning)


def _wrapped(sentence: str) -> str:
    lines = textwrap.wrap(
        plain(sentence), 80, subsequent_indent="  ", break_on_hyphens=False, break_long_words=False
    )
    return "\n".join(lines) + "\n"
