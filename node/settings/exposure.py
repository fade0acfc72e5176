"""Which of a node's ports other machines can reach, as far as its settings show."""

from cluster.address import is_loopback
from node.settings.config import Config


def is_local_only(listener: tuple[str, int]) -> bool:
    return listener[0] == "localhost" or is_loopback(listener[0])


def exposed_doors(config: Config) -> list[str]:
    """Return the ways in for clients on other machines, as words for a sentence."""
    doors = [] if is_local_only(config.http) else ["HTTP port"]
    if config.redis is not None and not is_local_only(config.redis):
        doors.append("Redis port")
    if is_local_only(config.http) and (config.trusted_proxy or config.public_url):
        doors.append("proxy")
    return doors
