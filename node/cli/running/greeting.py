"""What a node says when it is up: its addresses, and warnings about open ports."""

import sys
from collections.abc import Sequence
from urllib.parse import urlsplit

import structlog

from cluster.address import WILDCARD_HOSTS, format_address, is_loopback
from cluster.discovery.multicast import own_addresses
from node.logs import log_output
from node.media.programs import NO_ENCODING
from node.node import Node
from node.settings.config import Config
from node.system import confines_programs

_log = structlog.get_logger("dayfly.node")


def client_urls(config: Config, url: str, addresses: Sequence[str]) -> list[str]:
    """Return URLs that a person can type: `--public-url`, or `url` with each address for a wildcard."""
    if config.public_url:
        return [config.public_url]
    listener = urlsplit(url)
    if listener.hostname not in WILDCARD_HOSTS:
        return [url]
    hosts = [a for a in addresses if not is_loopback(a) and (":" not in a or listener.hostname == "::")]
    return [f"{listener.scheme}://{format_address(a, listener.port or 0)}" for a in hosts or ["127.0.0.1"]]


def greeting(config: Config, name: str, url: str, peer_port: int, addresses: Sequence[str]) -> str:
    """Return the text for a terminal. `url` is the HTTP listener's, `addresses` are this machine's IPs."""
    only_here = config.peer[0] == "localhost" or is_loopback(config.peer[0])
    join = ""
    if config.multicast is None:  # the new node has to be told where this one is
        join = f" --join {format_address(config.peer[0] if only_here else 'THIS-HOST', peer_port)}"
    if only_here:
        more = f"with --http {config.http[1] + 1}{join or '. For other machines, use --lan.'}"
    else:
        more = "on another machine" + (join and f" with{join}")
    return (
        f"{name} is up in the cluster {config.cluster!r}. Ctrl-C stops it.\n"
        f"Dashboard: {client_urls(config, url, addresses)[0]}/\n"
        f"Add a node: repeat the command {more}\n"
    )


def log_start(node: Node) -> None:
    """Greet on a terminal, log otherwise. Warn if other machines can read or post without credentials."""
    config, status = node.config, node.cluster.status()
    addresses = [] if is_loopback(config.http[0]) else own_addresses()
    if sys.stderr.isatty() and config.log_format != "json":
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
        )
    if config.encoders and not confines_programs():
        _log.info(NO_ENCODING)
    alone = config.peer[0] == "localhost" or is_loopback(node.peer_address)
    if not (status.links.key or config.open or alone):
        _log.warning(
            "there is no cluster key: anybody who can reach the peer port can read and post;"
            " create a key with `dayfly keygen`, or allow this with --open"
        )
    can_post = config.auth_password is None and config.write_token is None
    what = " and ".join(["post"] * can_post + ["read"] * (config.read_token is None))
    if config.http[0] == "localhost" or is_loopback(config.http[0]):
        if what and config.trusted_proxy:
            _log.warning(f"anybody who can reach the proxy can {what}; set --write-token and --read-token")
        return
    _log.info(
        "for notifications on your phone, type this server into the ntfy app",
        server=" or ".join(client_urls(config, node.http_urls[0], addresses)),
    )
    if what:
        warning = f"anybody who can reach the HTTP port can {what}; set --write-token and --read-token"
    elif config.http_cert is None:
        warning = "clients send passwords and tokens unencrypted; set --http-cert to use HTTPS"
    else:
        return
    _log.warning(warning, http=node.http_urls[0])
