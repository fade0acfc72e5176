"""Invitations: the line that people paste, and the rule that each works once, for ten minutes.

The secret is a temporary `ClusterKey`. Only the inviting node knows it, so single use needs no agreement.
"""

import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from cluster.address import is_ip, parse_address
from cluster.keys.cluster_key import KEY_PREFIX, TEXT_CHARACTERS, ClusterKey, KeyTextError, parse_cluster_keys

INVITATION_S_MAX = 600

# Open at once: after a change of the key, one for each other node.
INVITATIONS_MAX = 256

# Closed ones are remembered, so that their holders learn the reason.
REMEMBERED_MAX = 2 * INVITATIONS_MAX

ADDRESSES_MAX = 16

_AGAIN = "copy the whole line again, or get a new one with: dayfly invite"

# Quotes of shells, Markdown and word processors, and what terminals and mail add where they wrap a line.
_NOISE = re.compile(r"[\s'\"`<>\\\u2018\u2019\u201c\u201d\u200b\ufeff\u00ad]")
_COMMAND = re.compile(r"\A.*?\bdayfly(?:\.exe)?\s+join\s+(--rekey\s)?", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Invitation:
    """The content of a `dayfly join` line.

    `addresses` are the inviter's. `rekey`: the line is for a member, which takes only the key.
    """

    addresses: tuple[str, ...]
    key: ClusterKey
    rekey: bool = False

    @property
    def line(self) -> str:
        text = f"{','.join(self.addresses)}/{self.key.line.removeprefix(KEY_PREFIX)}"
        if shlex.quote(text) != text:
            # Double quotes, for the brackets of IPv6, also work in cmd.exe.
            text = f'"{text}"'
        return f"dayfly join --rekey {text}" if self.rekey else f"dayfly join {text}"


def parse_invitation(pasted: str) -> Invitation:
    """Take the line with or without `dayfly join`. Raises ValueError, which never quotes the secret."""
    command = _COMMAND.match(pasted)
    rest = pasted[command.end() :] if command else pasted
    where, slash, secret = _NOISE.sub("", re.split(r"\n\s*\n", rest.strip())[0]).rstrip(".,;").rpartition("/")
    if not slash:
        raise ValueError(
            "this is not an invitation (HOST:PORT/SECRET); "
            "get one on a machine of the cluster with: dayfly invite"
        )
    if len(secret) != TEXT_CHARACTERS:
        raise ValueError(
            f"the invitation has {len(secret)} characters after the slash, not {TEXT_CHARACTERS}; {_AGAIN}"
        )
    try:
        (key,) = parse_cluster_keys(KEY_PREFIX + secret)
    except KeyTextError:
        raise ValueError(f"the invitation was altered after the slash; {_AGAIN}") from None
    addresses = tuple(dict.fromkeys(where.split(",")))
    if len(addresses) > ADDRESSES_MAX or not all(map(is_invitation_address, addresses)):
        raise ValueError(f"the invitation does not begin with HOST:PORT; {_AGAIN}")
    return Invitation(addresses, key, bool(command and command[1]))


def is_invitation_address(text: str) -> bool:
    """Whether `text` is a `host:port` that is safe in a shell."""
    try:
        host, port = parse_address(text)
    except ValueError:
        return False
    if "%" in host and not is_ip(host):  # Only an IPv6 address has a zone.
        return False
    return port > 0 and bool(re.fullmatch(r"[\w.:%\[\]-]{1,260}", text, re.ASCII))


@dataclass(slots=True)
class _Issued:
    key: ClusterKey
    until_s: float
    until_ms: int
    closed: str = ""


class InvitationBook:
    """The invitations of one node, by fingerprint.

    Either clock ends one: the monotonic clock stands still during a suspend, and the wall clock can be set.
    """

    def __init__(self) -> None:
        self._issued: dict[str, _Issued] = {}

    def issue(self, keys: Sequence[ClusterKey], life_s: float, now_s: float, wall_ms: int) -> None:
        """Replace all open invitations."""
        self.withdraw("a newer invitation has replaced this one", now_s, wall_ms)
        life_s = min(life_s, INVITATION_S_MAX)
        for key in keys:
            self._issued[key.fingerprint] = _Issued(key, now_s + life_s, wall_ms + round(life_s * 1000))
        self._issued = dict(list(self._issued.items())[-REMEMBERED_MAX:])

    def withdraw(self, reason: str, now_s: float, wall_ms: int) -> None:
        for name, issued in self._issued.items():
            issued.closed = self.refusal(name, now_s, wall_ms) or reason

    def key(self, name: str) -> ClusterKey | None:
        issued = self._issued.get(name)
        return None if issued is None else issued.key

    def refusal(self, name: str, now_s: float, wall_ms: int) -> str:
        """Return why the invitation does not work, or an empty text."""
        issued = self._issued.get(name)
        if issued is None:
            return "the invitation is too old"
        if not issued.closed and (now_s >= issued.until_s or wall_ms >= issued.until_ms):
            issued.closed = "the invitation has expired"
        return issued.closed

    def use(self, name: str, by: str) -> None:
        self._issued[name].closed = f"the invitation was already used, by {by}"
