"""The value of `rule/KEY` in the registry. It is written once, under a random key."""

from typing import Final

from msgspec import Struct

from cluster.registry.machines import TimeMs

RULE: Final = "rule"
RULES_MAX: Final = 64

# What a rule without prefixes takes, besides the notices about checks and machines.
DEFAULT_PREFIX: Final = "alerts/"


class Rule(Struct, frozen=True):
    """Attributes:
    created: it takes no record that is stamped earlier.
    every_ms: if not 0, it takes no records, and sends a heartbeat this often.
    secret: signs the requests of a webhook.
    """

    name: str
    url: str
    created: TimeMs
    prefixes: tuple[str, ...] = ()
    min_priority: int = 1
    every_ms: TimeMs = 0
    secret: str = ""

    def __repr__(self) -> str:
        return f"Rule({self.name!r}, {self.shown_url!r})"

    def takes(self, name: str, priority: int, is_notice: bool) -> bool:
        """`name` is a record's id, or the name of its series."""
        if self.every_ms or priority < self.min_priority:
            return False
        return name.startswith(self.prefixes or DEFAULT_PREFIX) or (is_notice and not self.prefixes)

    @property
    def is_webhook(self) -> bool:
        return self.url.lower().startswith(("http://", "https://"))

    @property
    def shown_url(self) -> str:
        """The part of the URL that is no secret. Many of Apprise's URLs have a token in the host's place."""
        scheme, found, rest = self.url.partition("://")
        if not found or not scheme.replace("+", "").isalnum():
            return "…"
        if scheme.lower().removeprefix("ntfy+") not in ("http", "https"):
            return f"{scheme}://…"
        authority = rest.partition("/")[0].partition("?")[0].partition("#")[0]
        # A password with an unescaped slash would be taken for the host.
        return f"{scheme}://{'…' if '@' in rest[len(authority) :] else authority.rpartition('@')[2]}"
