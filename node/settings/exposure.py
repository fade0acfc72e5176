"""Which of a node's ports other machines can reach, as far as its settings show."""

from collections.abc import Sequence
from dataclasses import replace
from urllib.parse import urlsplit

from cluster.address import WILDCARD_HOSTS, format_address, is_loopback
from node.settings.config import Config


def is_local_only(listener: tuple[str, int]) -> bool:
    return listener[0] == "localhost" or is_loopback(listener[0])


def exposed_endpoints(config: Config) -> list[str]:
    """Return the ways in for clients on other machines, as words for a sentence."""
    endpoints = [] if is_local_only(config.http) else ["HTTP port"]
    if config.redis is not None and not is_local_only(config.redis):
        endpoints.append("Redis port")
    if is_local_only(config.http) and (config.trusted_proxy or config.public_url):
        endpoints.append("proxy")
    return endpoints


def client_urls(config: Config, url: str, addresses: Sequence[str]) -> list[str]:
    """Return URLs that a person can type: `--public-url`, or `url` with each address for a wildcard."""
    if config.public_url:
        return [config.public_url]
    listener = urlsplit(url)
    if listener.hostname not in WILDCARD_HOSTS:
        return [url]
    hosts = [a for a in addresses if not is_loopback(a) and (":" not in a or listener.hostname == "::")]
    return [f"{listener.scheme}://{format_address(a, listener.port or 0)}" for a in hosts or ["127.0.0.1"]]


def is_local_url(url: str) -> bool:
    """Whether the URL leads each machine to itself."""
    try:
        host = urlsplit(url).hostname or ""
    except ValueError:
        return True
    return not host or host in WILDCARD_HOSTS or host.endswith(".localhost") or is_local_only((host, 0))


def phone_urls(config: Config, url: str, addresses: Sequence[str]) -> list[str]:
    """Return those of `client_urls` that another device can use."""
    if is_local_url(config.public_url):
        config = replace(config, public_url="")
    return [each for each in client_urls(config, url, addresses) if not is_local_url(each)]


def start_warnings(config: Config) -> list[str]:
    """Return what other machines can do without credentials, each with the fix."""
    found = []
    endpoints = exposed_endpoints(config)
    has_key = config.key_file or config.key
    if not (has_key or config.open or is_local_only(config.peer)):
        found.append(
            "there is no cluster key: anybody who can reach the peer port can read and post;"
            " use `dayfly init` or `dayfly keygen`, or allow this with --open"
        )
    if endpoints and config.access.is_open:
        found.append(
            f"anybody who can reach the {' or the '.join(endpoints)} can {config.access.open_rights};"
            + (" set --private" if has_key or config.open else " use `dayfly init`, or set --key-file")
        )
    elif config.http_cert is None and set(endpoints) - {"proxy"}:
        found.append("clients send passwords and tokens unencrypted; set --http-cert to use HTTPS")
    return found
