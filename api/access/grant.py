"""What one client may do, and how a route declares that it checks this.

The server finds the grant before it routes a request; handlers get it from `current_grant`.
"""

from collections.abc import Callable, Iterable
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Final

from api.errors import Problem

# Sorted, and none begins with another. The empty tuple is nothing.
Prefixes = tuple[str, ...]

ALL: Final[Prefixes] = ("",)

CHALLENGE: Final = 'Basic realm="dayfly", charset="UTF-8", Bearer realm="dayfly"'


def minimal(prefixes: Iterable[str]) -> Prefixes:
    kept: list[str] = []
    for prefix in sorted(prefixes):
        if not (kept and prefix.startswith(kept[-1])):
            kept.append(prefix)
    return tuple(kept)


@dataclass(frozen=True, slots=True)
class Grant:
    """Rights by prefix of the id or name. They are separate: posting does not include reading.

    Attributes:
        encode: whether its uploads may be given to ffmpeg.
        posts_anything: whether it may post any record unchecked, even a manifest. Only flags give this.
        unifiedpush: whether it may send small messages to the topics of UnifiedPush.
        is_push: `post` has the topic of this request only by that right, so `api.apps.ntfy.push` limits it.
        default_prefix: goes before the ids that the node makes.
        name, key: of the token's entry; empty for a secret from a flag, and for no token.
        is_account: of the legacy video site. Its prefixes are everything, and `Sessions` limits its paths.
        is_limited: some of the rights come from the table, so `Need.FLAGS` does not accept the grant.
        is_anonymous: the client sent no credentials, so a refusal is 401.
        is_valid: asked again while a request runs (`api.access.grant_watcher`). None if the grant cannot end.
        on_cut: called after `is_valid` has ended a request.
    """

    read: Prefixes = ()
    post: Prefixes = ()
    retract: Prefixes = ()
    encode: bool = False
    default_prefix: str = ""
    name: str = ""
    key: bytes = b""
    is_admin: bool = False
    is_account: bool = False
    is_limited: bool = False
    is_anonymous: bool = False
    unifiedpush: bool = False
    is_push: bool = False
    posts_anything: bool = False
    is_valid: Callable[[], bool] | None = field(default=None, compare=False, repr=False)
    on_cut: Callable[[], None] | None = field(default=None, compare=False, repr=False)

    @property
    def reads_everything(self) -> bool:
        return self.read == ALL

    def may_read(self, id: str) -> bool:
        return id.startswith(self.read)

    def may_post(self, id: str) -> bool:
        return id.startswith(self.post)

    def may_retract(self, id: str) -> bool:
        return id.startswith(self.retract)

    def narrow(self, prefixes: Iterable[str]) -> Prefixes:
        """Return the readable part of `prefixes`. In and out, `ALL` is everything and `()` is nothing."""
        return minimal(
            max(asked, own, key=len)
            for asked in prefixes
            for own in self.read
            if asked.startswith(own) or own.startswith(asked)
        )

    def joined(self, other: Grant) -> Grant:
        """Return this grant with the rights of `other` added."""
        return replace(
            self,
            read=minimal(self.read + other.read),
            post=minimal(self.post + other.post),
            retract=minimal(self.retract + other.retract),
            encode=self.encode or other.encode,
            unifiedpush=self.unifiedpush or other.unifiedpush,
        )

    def for_push(self, topic: str) -> Grant:
        """Return the grant for one request that publishes to this topic of UnifiedPush."""
        if not self.unifiedpush or self.may_post(f"{topic}/"):
            return self
        return replace(self, post=(f"{topic}/",), is_push=True)

    def require_read(self, id: str) -> None:
        if not id.startswith(self.read):
            raise self.refusal(f"read {id[:80]!r}", "read", self.read)

    def require_post(self, id: str) -> None:
        if not id.startswith(self.post):
            raise self.refusal(f"post {id[:80]!r}", "post", self.post)

    def require_retract(self, id: str) -> None:
        if not id.startswith(self.retract):
            raise self.refusal(f"retract {id[:80]!r}", "retract", self.retract)

    def require_read_everything(self) -> None:
        if not self.reads_everything:
            raise self.refusal("read everything, which this needs", "read", self.read)

    def require_narrowed(self, prefixes: Iterable[str]) -> Prefixes:
        """Like `narrow`, but refuse if nothing is left of a prefix: silence would look like "no alerts"."""
        allowed: list[str] = []
        for asked in prefixes:
            readable = self.narrow([asked])
            if not readable:
                raise self.refusal(f"read {asked[:80]!r}" if asked else "read", "read", self.read)
            allowed += readable
        return minimal(allowed)

    def refusal(self, action: str, right: str = "", allowed: Prefixes = ()) -> Problem:
        """Return the 403, or the 401 for a client without credentials. `action` follows "may not"."""
        if self.is_anonymous:
            detail = f"a client without a token may not {action}; send a token"
            return Problem("auth-required", detail, {"www-authenticate": CHALLENGE})
        detail = f"{f'the token {self.name!r}' if self.name else 'this token'} may not {action}"
        if allowed:
            shown = ", ".join(prefix if prefix.endswith("/") else f"{prefix}*" for prefix in allowed[:8])
            detail += f"; it may {right} only under {shown}"
            if len(allowed) > 8:
                detail += ", ..."
        elif right:
            detail += f"; that needs a token made with --{right}"
        return Problem("forbidden", detail)


NOBODY: Final = Grant(is_limited=True, is_anonymous=True)
EVERYTHING: Final = Grant(ALL, ALL, ALL, encode=True, posts_anything=True)
READING: Final = Grant(read=ALL)
ADMIN: Final = replace(EVERYTHING, is_admin=True)

# Set by the task that reads a connection, for each request. The request's own task inherits it.
CURRENT_GRANT: Final = ContextVar[Grant]("grant", default=NOBODY)

current_grant: Final[Callable[[], Grant]] = CURRENT_GRANT.get


class Need(Enum):
    """The right that a route declares. With READ, POST and RETRACT, its handler checks each id."""

    PUBLIC = "no credentials for GET and HEAD"
    ANY = "any client that is let in"
    READ = "read"
    POST = "post"
    RETRACT = "retract"
    READ_EVERYTHING = "read everything"
    ADMIN = "the administrator's token"
    FLAGS = "any client that the flags alone let in"


_KEY: Final = "dayfly_needs"
_UNDECLARED: Final = (Need.FLAGS,)
_POST: Final = Need.POST  # looking up a member of an enum is slow


def needs[Handler: Callable[..., object]](first: Need, *others: Need) -> Callable[[Handler], Handler]:
    """Declare the right of a view, a WebSocket handler or a handler of the fast path; of several, one is
    enough. Put it directly below the route's decorator. For a `partial`, call `needs(...)(handler)`.
    """

    def declare(handler: Handler) -> Handler:
        vars(handler)[_KEY] = (first, *others)
        return handler

    return declare


def needs_of(handler: object) -> tuple[Need, ...]:
    declared: tuple[Need, ...] = getattr(handler, _KEY, ())
    return declared


def require_declared(handler: object, grant: Grant) -> None:
    """Refuse a grant that has the handler's right for no id. A handler that declares none needs `FLAGS`."""
    declared: tuple[Need, ...] = getattr(handler, _KEY, _UNDECLARED)
    if grant.post and _POST in declared:  # the fast path
        return
    for need in declared:
        if _has(grant, need):
            return
    if declared[0] in (Need.ADMIN, Need.FLAGS):
        raise grant.refusal("use this route")
    if declared[0] is Need.READ_EVERYTHING:
        grant.require_read_everything()
    raise grant.refusal(declared[0].value, declared[0].value)


def _has(grant: Grant, need: Need) -> bool:
    match need:
        case Need.POST:
            return bool(grant.post)
        case Need.READ:
            return bool(grant.read)
        case Need.RETRACT:
            return bool(grant.retract)
        case Need.READ_EVERYTHING:
            return grant.reads_everything
        case Need.ADMIN:
            return grant.is_admin
        case Need.FLAGS:
            return not grant.is_limited
        case Need.PUBLIC | Need.ANY:
            return True
