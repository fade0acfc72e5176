"""What the access rules must know of a request before it is routed, and how routes declare it.

By default a request needs credentials, a safe method reads, any other writes, and DELETE retracts. A view
declares its exceptions with `Need.PUBLIC` or `@exempt`. Paths that only a pattern describes, such as ntfy's
topics, get an `Amendment`.
"""

from collections.abc import Callable, Iterable
from enum import Enum
from functools import lru_cache, partial
from typing import Final, NamedTuple

from api.access.grant import Need, needs_of
from api.access.origin import SAFE_METHODS

# These need the administrator's token, even on an open node. Loopback is not enough: proxies run there.
ADMIN_PATHS_PREFIX: Final = "/v1/admin/"
NOTIFY_PATH: Final = "/v1/notify"

# The server keeps only the end of a body that is sent here, and logs refusals.
PING_PATHS_PREFIX: Final = "/v1/ping/"

# A pause silences alarms, so setting one counts as retracting.
PAUSE_PATHS_PREFIX: Final = "/v1/pauses/"

# Clients choose the paths, so both bounds are needed to limit the memory of the cache.
POLICIES_KEPT: Final = 4096
KEPT_CHARS_MAX: Final = 200

_KEY: Final = "dayfly_exemptions"


class Policy(NamedTuple):
    """How `Access.admit` treats one method at one path.

    Attributes:
        writes: it needs a right to post or retract, and counts towards the posting rate.
        retracts: where anybody may post, only local clients may send it.
        is_probe: nothing but its host and origin is checked.
        is_public: it needs no credentials, but its body must be small.
        has_auth_in_query: the parameter `auth` can stand for the header `Authorization`.
        ignores_sessions: cookies do not count, so that a link cannot act for a user who is logged in.
        may_log_in: its body may be a login, so a refusal waits until the body is read.
        topic: the topic whose page it asks for. Browsers and senders of UnifiedPush do so without a token.
        push_topic: the topic of UnifiedPush that it asks about or posts to.
    """

    writes: bool
    retracts: bool
    needs_admin: bool
    is_probe: bool = False
    is_public: bool = False
    has_auth_in_query: bool = False
    may_log_in: bool = False
    topic: str = ""
    push_topic: str = ""
    ignores_sessions: bool = False


# Takes the policy so far, the method and the path. The result must depend on nothing else: it is cached.
Amendment = Callable[[Policy, str, str], Policy]


class Exemption(Enum):
    """An exception for all methods at the path of a view."""

    PROBE = "neither credentials nor the size of the body are checked, as health checks expect"
    LOGIN = "no method needs credentials"
    READS_ONLY = "a POST changes nothing"
    NO_RECORD = "a DELETE retracts nothing"
    AUTH_IN_QUERY = "credentials may be in the URL, as `EventSource` and `WebSocket` cannot set headers"
    PING = "every method but OPTIONS posts, with credentials from the request's URL or `Authorization`"


def exempt[View: Callable[..., object]](*exemptions: Exemption) -> Callable[[View], View]:
    """Put this below `@needs`. For a path with a variable, it holds for all paths with the same prefix."""

    def declare(view: View) -> View:
        vars(view)[_KEY] = exemptions
        return view

    return declare


class Policies:
    """The exceptions of one application."""

    def __init__(self) -> None:
        self._by_path: dict[str, list[Amendment]] = {}
        self._by_prefix: list[tuple[str, Amendment]] = []
        self._cached = lru_cache(POLICIES_KEPT)(self._find)

    def of(self, method: str, path: str) -> Policy:
        is_short = len(method) + len(path) <= KEPT_CHARS_MAX
        return self._cached(method, path) if is_short else self._find(method, path)

    def add(self, amendment: Amendment) -> None:
        self._by_prefix.append(("", amendment))
        self._cached.cache_clear()

    def add_views(self, views: Iterable[tuple[str, object]]) -> None:
        """Take the declarations of views, each with its rule, such as `/static/<name>`.

        Raises ValueError if a public path with a variable would open another route.
        """
        views = list(views)
        for rule, view in views:
            start, variable, _ = rule.partition("<")
            is_public = Need.PUBLIC in needs_of(view)
            exemptions = getattr(view, _KEY, ())
            if is_public and variable:
                for other, its_view in views:
                    if other.startswith(start) and Need.PUBLIC not in needs_of(its_view):
                        raise ValueError(f"the public route {rule} would open {other}; move it")
            if is_public or exemptions:
                amend = partial(_as_declared, is_public, exemptions)
                if variable:
                    self._by_prefix.append((start, amend))
                else:
                    self._by_path.setdefault(rule, []).append(amend)
        self._cached.cache_clear()

    def _find(self, method: str, path: str) -> Policy:
        retracts = method == "DELETE" or (method == "PUT" and path.startswith(PAUSE_PATHS_PREFIX))
        needs_admin = path == NOTIFY_PATH or path.startswith((ADMIN_PATHS_PREFIX, f"{NOTIFY_PATH}/"))
        policy = Policy(method not in SAFE_METHODS, retracts, needs_admin)
        for prefix, amend in self._by_prefix:
            if path.startswith(prefix):
                policy = amend(policy, method, path)
        for amend in self._by_path.get(path, ()):
            policy = amend(policy, method, path)
        return policy


def _as_declared(
    is_public: bool, exemptions: tuple[Exemption, ...], policy: Policy, method: str, path: str
) -> Policy:
    if Exemption.LOGIN in exemptions or (is_public and method in ("GET", "HEAD")):
        policy = policy._replace(is_public=True)
    if Exemption.PROBE in exemptions:
        policy = policy._replace(is_probe=True, needs_admin=False)
    if Exemption.READS_ONLY in exemptions:
        policy = policy._replace(writes=False)
    if Exemption.NO_RECORD in exemptions:
        policy = policy._replace(retracts=False)
    if Exemption.AUTH_IN_QUERY in exemptions:
        policy = policy._replace(has_auth_in_query=True)
    if Exemption.PING in exemptions and method != "OPTIONS":
        policy = policy._replace(writes=True, retracts=False, has_auth_in_query=True, ignores_sessions=True)
    return policy
