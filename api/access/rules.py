"""Decide from its head whether a request is allowed.

The checks run in this order: network, host and origin, credentials, the right to retract, the posting rate.
They return the `Problem` to send, or else None or the client's `Grant`. Header names are in lower case,
methods in upper case, and `now_s` is monotonic.

What differs between paths is in `api.access.policy`. The route then checks the grant (`api.access.grant`).
"""

import math
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from hashlib import sha256
from ipaddress import IPv4Network, IPv6Network
from typing import Final

from api.access.browser import CURRENT_HEADERS, LOGIN_BYTES_MAX, has_small_body, wants_page
from api.access.credentials import Credentials as Credentials
from api.access.credentials import Headers as Headers
from api.access.credentials import secret_in
from api.access.grant import ADMIN, ALL, EVERYTHING, Grant
from api.access.grant_watcher import GrantWatcher
from api.access.named import EXPIRED_LOGIN, NamedTokens, not_ready
from api.access.origin import SAFE_METHODS, check_host_and_origin, check_posting_get, cors_headers
from api.access.policy import PING_PATHS_PREFIX, Policies, Policy
from api.access.proxies import BY_NAME, FORWARDED
from api.access.rates import AddressRates, count_lines, is_own_machine
from api.access.topics import credentials_in
from api.access.unencrypted import Unencrypted
from api.errors import CAUSE_CHARS_MAX, ORIGINAL_PATHS, Problem
from api.statistics import ServerStatistics
from cluster.pacing import LogLimit
from cluster.tokens.entry import holds_token, is_token
from eventbus.log import Logger

# Default for one address; one core stores about twice as many. Local clients are exempt, because they could
# use up the core in other ways.
POSTS_PER_S: Final = 5_000.0

# Wrong credentials from one address. That is 17,000 a day, against 2 * 10^11 passwords of 8 random letters; a
# person does not mistype ten times in a row.
GUESSES_BURST, GUESSES_PER_S = 10, 0.2

# Refused pings get this many log lines a minute, and one for each path and reason.
PING_LINES_MAX: Final = 20

# How many causes of refusals on the two original routes are logged in a minute.
CAUSE_LINES_MAX = 10

# How many clients that a full store has refused are logged in a minute.
FULL_LINES_MAX: Final = 20

WRONG_GUESS: Final = (
    "the password or token is wrong; send a token as `Authorization: Bearer TOKEN` or as the password"
)

# The only path that takes batches.
BATCH_ROUTE: Final = "/v1/records"

# Takes the headers, method and path of a request. None means that it has no session.
SessionHook = Callable[[Headers, str, str], Grant | Problem | None]

# For paths that need no credentials.
_UNCHECKED: Final = Grant(is_anonymous=True)

_ADMIN_LABEL: Final = "the administrator's"

_NDJSON: Final = b"application/x-ndjson"

_log = Logger("api.access.rules")


@dataclass(frozen=True, slots=True)
class Undecided(Grant):
    """No rights. The request gets `problem`, unless its body is a login of the legacy video site."""

    problem: Problem = field(kw_only=True)


def _as_routed(path: str) -> str:
    """Werkzeug drops doubled slashes at the start, so `//t/trigger` must need what `/t/trigger` needs."""
    return "/" + path.lstrip("/") if path.startswith("//") else path


class Access:
    """The access rules of one server, and its rate limits by address.

    Args:
        hosts_allowed: in lower case. IP addresses and localhost are always allowed.
        posts_per_s: records for each address. None means `POSTS_PER_S`, with local clients exempt.
        open_retract: let remote clients retract even if posting needs no credentials.
        origins_allowed: other sites whose pages may use the node.
        trusted_proxies: the senders whose `X-Forwarded-For` names the client.
        machine_names: further hosts to allow, which the user has not named.

    Attributes:
        untrusted_names: the hosts that only `machine_names` allows. A neighbour can claim one, serve a page
            under it, and rebind it to loopback. So `Sender.client` takes no such request for a local one.
        policies: the exceptions that routes declare; `create_app` adds them.
        ntfy_paths: set by `create_app`, for the server: it treats their errors and large bodies apart.
        named: the tokens of the cluster's token table. Set by `create_app`, which knows the node.
        unencrypted: notes valid secrets that crossed a network without TLS. It refuses them only if told to.
        session_grant: finds the grant of a cookie or `X-Session-Id`. Not asked on a wholly open node.
        check_network: returns the refusal for an IP address that the port does not serve, or None.
        why_private: ends the refusal of a client without credentials; see `Config`.
    """

    def __init__(
        self,
        hosts_allowed: frozenset[str] = frozenset(),
        credentials: Credentials | None = None,
        posts_per_s: float | None = math.inf,
        statistics: ServerStatistics | None = None,
        *,
        open_retract: bool = False,
        origins_allowed: frozenset[str] = frozenset(),
        trusted_proxies: Sequence[IPv4Network | IPv6Network] = (),
        machine_names: frozenset[str] = frozenset(),
    ) -> None:
        self.trusted_proxies = trusted_proxies
        self.policies = Policies()
        self.ntfy_paths: Container[str] = ()
        self._origins_allowed = origins_allowed
        self._open_retract = open_retract
        self.named: NamedTokens | None = None
        self.session_grant: SessionHook | None = None
        self.check_network: Callable[[str], Problem | None] = lambda _: None
        self.why_private = ""
        self.grant_watcher = GrantWatcher()
        self.unencrypted = Unencrypted()
        self.credentials = credentials or Credentials()
        self._hosts_allowed = hosts_allowed | machine_names
        self.untrusted_names = machine_names - hosts_allowed
        self._spares_own_machine = posts_per_s is None
        rate = POSTS_PER_S if posts_per_s is None else posts_per_s
        self._posts = None if math.isinf(rate) else AddressRates(rate, rate)
        self._guesses = AddressRates(GUESSES_PER_S, GUESSES_BURST)
        self._statistics = statistics or ServerStatistics()
        self._logged = LogLimit()
        self._pings_logged = LogLimit(PING_LINES_MAX)
        self._causes_logged = LogLimit(CAUSE_LINES_MAX)
        self._full_logged = LogLimit(FULL_LINES_MAX)

    @property
    def credentials(self) -> Credentials:
        """Setting this ends the running requests of a secret that is no longer accepted."""
        return self._credentials

    @credentials.setter
    def credentials(self, known: Credentials) -> None:
        self._credentials = known
        reads, posts = not known.protect_reading, not known.protect_writing
        self._is_open = reads and posts
        self._by_flags = Grant(
            ALL if reads else (), ALL if posts else (), encode=posts, posts_anything=posts, is_anonymous=True
        )

    def admit(
        self,
        headers: Headers,
        method: str,
        path: str,
        address: str,
        now_s: float,
        *,
        is_websocket: bool,
        query: bytes = b"",
    ) -> Grant | Problem:
        """Authenticate and rate-limit a request. Return its grant or its refusal.

        `path` is decoded and has no query. `address` is the client as `Sender.client` names it.
        """
        path = _as_routed(path)
        problem = self._check_site(headers, method, query, address, now_s, is_websocket=is_websocket)
        policy = self.policies.of(method, path)
        # A CORS preflight has no credentials.
        is_preflight = method == "OPTIONS" and self.cors_headers(headers)
        if problem is not None or policy.is_probe or is_preflight:
            return problem or _UNCHECKED
        if not self._is_open:
            CURRENT_HEADERS.set(headers)
            EXPIRED_LOGIN.set(None)
        if policy.is_public and not is_websocket:
            if has_small_body(headers):
                return _UNCHECKED
            return Problem("too-large", f"this needs a Content-Length of at most {LOGIN_BYTES_MAX} bytes")
        if policy.needs_admin:
            return self._check_admin(headers) or self.unencrypted.check(ADMIN, _ADMIN_LABEL)
        writes = policy.writes and not is_websocket
        if (
            writes
            and method in SAFE_METHODS
            and (problem := check_posting_get(headers, self._origins_allowed))
        ):
            return problem
        if query and policy.has_auth_in_query:
            headers = [*headers, *credentials_in(headers, query)]
        if policy.topic and query == b"up=1" and self._is_public_topic(policy):
            return self.anonymous  # a sender of UnifiedPush asks this before it posts
        if policy.ignores_sessions:
            headers = [header for header in headers if header[0] not in (b"cookie", b"x-session-id")]
        push_topic = policy.push_topic if writes else ""
        grant = self._identify(headers, writes, push_topic, address, now_s, method, path)
        if isinstance(grant, Problem):
            # A topic's page only redirects to the dashboard. A 401 would open the browser's own dialog.
            if policy.topic and not (query or is_websocket) and wants_page(headers):
                return _UNCHECKED
            may_log_in = policy.may_log_in and has_small_body(headers)
            return Undecided(is_limited=True, is_anonymous=True, problem=grant) if may_log_in else grant
        if method == "DELETE" or policy.retracts or is_websocket:
            grant = self._with_open_retract(grant, headers, address)
            retracts = policy.retracts and not is_websocket
            # The route checks the rights from the table. For those from flags, this refusal names the fix.
            if retracts and grant.posts_anything and (problem := self.check_retract(headers, address)):
                return problem
        return (self._check_rate(address, now_s) if writes else None) or grant

    def _check_site(
        self, headers: Headers, method: str, query: bytes, address: str, now_s: float, *, is_websocket: bool
    ) -> Problem | None:
        """Check network, host and origin. Log a refusal, because browsers and apps hide its text."""
        allowed = self._hosts_allowed, self._origins_allowed
        problem = self.check_network(address) or check_host_and_origin(
            headers, method, is_websocket, *allowed
        )
        to_log = problem
        # A page that may not post gets no CORS headers, so its reads and preflights fail in the browser.
        # Only the URLs in a video's manifest, which name a `result`, are open to all origins.
        if problem is None and method in SAFE_METHODS and not query.startswith(b"result="):
            to_log = check_host_and_origin(headers, "POST", is_websocket, *allowed)
        if to_log is not None and self._logged.allows(now_s, to_log.code):
            _log.warning("refused a request", address=address, reason=to_log.detail)
        return problem

    def _is_public_topic(self, policy: Policy) -> bool:
        """Return whether an anonymous entry of the token table lets anybody post to this topic."""
        public = self.anonymous.for_push(policy.push_topic) if policy.push_topic else self.anonymous
        return not public.posts_anything and public.may_post(f"{policy.topic}/")

    @property
    def anonymous(self) -> Grant:
        """The rights of a client without credentials. Every token has them, too."""
        return self._by_flags if self._is_open or self.named is None else self.named.public(self._by_flags)

    def authenticate(self, authorization: bytes, address: str, now_s: float) -> Grant | Problem:
        """Return the grant of an `Authorization` header. A wrong secret counts as a guess of `address`."""
        known, secret = self._credentials, secret_in(authorization)
        # These are too long to guess, so they pass the limit on guesses: others share their address.
        key = sha256(secret).digest()
        if secret and (named := self.grant_of_key(key)) is not None:
            return self.unencrypted.check(named, "")
        if secret and key == known.admin_token:  # a digest's timing tells nothing of the secret
            return self.unencrypted.check(ADMIN, _ADMIN_LABEL)
        if self._is_open:  # ntfy's clients send the tokens of other servers
            return self._by_flags
        if problem := self.check_guess_rate(address, now_s):
            return problem
        if (rights := known.right_of(authorization)) is not None:
            grant = self.grant_of_flag(rights, partial(self._still_has, authorization, known, rights))
            flag = "--write-token" if key == known.write_token else "--auth-password"
            return self.unencrypted.check(grant, flag if rights.post else "--read-token")
        if self.named is not None and not self.named.table.is_ready and is_token(secret.decode("latin-1")):
            return not_ready()
        return self.charge_guess(address, now_s)

    def check_guess_rate(self, address: str, now_s: float) -> Problem | None:
        """Return a refusal if the address has sent too many wrong secrets lately."""
        if (wait_s := self._guesses.delay_s(address, now_s)) <= 0:
            return None
        self._statistics.requests_unauthorized += 1
        return _too_many("too many wrong passwords or tokens came from your address", wait_s)

    def charge_guess(self, address: str, now_s: float) -> Problem:
        """Count a wrong secret, and return its refusal."""
        self._guesses.charge(address, 1, now_s)
        problem = self._unauthorized(WRONG_GUESS)
        refused = self._statistics.requests_unauthorized
        self._log_rarely(
            "a client sent a wrong password or token", now_s, address=address, requests_unauthorized=refused
        )
        return problem

    def grant_of_key(self, key: bytes) -> Grant | Problem | None:
        """Return the grant of an entry of the table, or None if there is no such entry."""
        named = self.named
        if named is None or (entry := named.table.get(key)) is None or entry.anonymous:
            return None
        if not (named.table.is_usable or entry.revoked):
            return not_ready()
        grant = named.grant(entry, self.anonymous)
        return self._unauthorized(grant) if isinstance(grant, str) else grant

    def grant_of_flag(self, rights: Grant, is_valid: Callable[[], bool]) -> Grant:
        """Return the `rights` of a secret from a flag, `EVERYTHING` or `READING`, with the anonymous ones."""
        if rights.post:
            return Grant(ALL, ALL, ALL, encode=True, posts_anything=True, is_valid=is_valid)
        public = self.anonymous
        return replace(public, read=ALL, is_anonymous=False, is_valid=_both(is_valid, public.is_valid))

    def _still_has(self, authorization: bytes, known: Credentials, rights: Grant) -> bool:
        return self._credentials is known or self._credentials.right_of(authorization) in (rights, EVERYTHING)

    def _identify(
        self,
        headers: Headers,
        writes: bool,
        push_topic: str,
        address: str,
        now_s: float,
        method: str,
        path: str,
    ) -> Grant | Problem:
        given = [value for name, value in headers if name == b"authorization"]
        if self._is_open and len(given) != 1:
            return self._by_flags
        grant: Grant | Problem | None = None
        is_push = bool(push_topic)
        is_bearer = len(given) == 1 and given[0].startswith(b"Bearer ")
        # Senders of Web Push sign with the scheme `vapid`, which is no login.
        if given and not is_bearer and self._is_public(writes, is_push):
            given = [value for value in given if value.lstrip().lower().startswith((b"basic", b"bearer"))]
        # Wrong credentials are refused even where none are needed, so that a user notices a typing error at
        # once.
        if self.session_grant is not None and not self._is_open:
            grant = self.session_grant(headers, method, path)  # first: browsers repeat old Basic credentials
            grant = grant and self.unencrypted.check(grant, "a login")
        if grant is None and given:
            grant = self.authenticate(given[0] if len(given) == 1 else b"", address, now_s)
        if grant is None:
            if not self._is_public(writes, is_push):
                return self._refuse_anonymous(writes, is_push)
            grant = self.anonymous
        if is_push and isinstance(grant, Grant):
            grant = grant.for_push(push_topic)
        if isinstance(grant, Problem) or not writes or grant.post or grant.retract:
            return grant
        if grant.name:
            return grant.refusal("post", "post")
        return Problem(
            "forbidden", "this token allows reading only; posting needs a write token or a password"
        )

    def _is_public(self, writes: bool, is_push: bool) -> bool:
        public = self.anonymous
        return bool(
            public.post or public.retract or (is_push and public.unifiedpush) if writes else public.read
        )

    def _refuse_anonymous(self, writes: bool, is_push: bool) -> Problem:
        table = self.named.table if self.named is not None else None
        waiting = table.anonymous() if table and not table.is_usable else ()
        if any(e.post or (is_push and e.is_unifiedpush) if writes else e.read for e in waiting):
            return not_ready()
        return self._unauthorized(
            f"{'posting' if writes else 'reading'} needs a user and password, or a token{self.why_private}"
        )

    def _with_open_retract(self, grant: Grant, headers: Headers, address: str) -> Grant:
        """Where anybody may post, the right to retract also depends on where the client is."""
        if self._credentials.protect_writing or self.check_retract(headers, address) is not None:
            return grant
        return replace(grant, retract=ALL)

    def cors_headers(self, headers: Headers) -> list[tuple[bytes, bytes]]:
        return cors_headers(headers, self._origins_allowed) if self._origins_allowed else []

    def check_retract(self, headers: Headers, address: str) -> Problem | None:
        """If posting needs credentials, whoever may post may retract. Otherwise only local clients may,
        unless `--open-retract` is set.
        """
        if self.credentials.protect_writing or self._open_retract or self.credentials.is_admin(headers):
            return None
        if is_own_machine(address) and not any(name in FORWARDED for name, _ in headers):
            return None
        detail = (
            "this node needs no password, so only programs on its own machine can retract records;"
            " ask a node on your machine, or start this one with --write-token or --open-retract"
        )
        if address.endswith(BY_NAME):
            detail += "; a request under the machine's name is never local, so use localhost"
        if self.trusted_proxies:
            detail += "; a request from an address in --trusted-proxy is never local"
        return Problem("local-only", detail)

    def charge_post(self, address: str, path: str, content_type: bytes, body: bytes, now_s: float) -> None:
        """Like `charge_records`, for the records in a request body."""
        if self._rates_of(address) is None:
            return
        is_batch = (
            _as_routed(path) == BATCH_ROUTE and content_type.partition(b";")[0].strip().lower() == _NDJSON
        )
        self.charge_records(address, count_lines(body) if is_batch else 1, now_s)

    def charge_records(self, address: str, records: int, now_s: float) -> None:
        """Call before storing. Raises Problem if the address is over its rate."""
        rates = self._rates_of(address)
        if rates is None:
            return
        problem = self._check_rate(address, now_s)
        if problem is not None:
            try:
                raise problem
            finally:
                # Its traceback refers to this frame. That cycle would keep the callers' posts in memory.
                del problem
        rates.charge(address, records, now_s)

    def is_publisher(self, headers: Headers) -> bool:
        """Return whether the flags make a client at `/websocket` publish records. If not, it gets them."""
        known = self._credentials
        given = [value for name, value in headers if name == b"authorization"]
        if known.protect_writing:
            return len(given) == 1 and known.right_of(given[0]) is EVERYTHING
        # The node needs no credentials. Then a client that sends some anyway wants to publish.
        return not known.protect_reading and bool(given)

    def _check_admin(self, headers: Headers) -> Problem | None:
        if self.credentials.is_admin(headers):
            return None
        self._statistics.requests_unauthorized += 1
        detail = (
            "this needs the administrator's token;"
            " use the command `dayfly` on the node's machine, as the user who runs the node"
        )
        return Problem("auth-required", detail, {"www-authenticate": 'Bearer realm="dayfly"'})

    def _rates_of(self, address: str) -> AddressRates | None:
        """Return None if the address has no limit."""
        return None if self._spares_own_machine and is_own_machine(address) else self._posts

    def _check_rate(self, address: str, now_s: float) -> Problem | None:
        rates = self._rates_of(address)
        if rates is None:
            return None
        wait_s = rates.delay_s(address, now_s)
        if wait_s <= 0:
            return None
        self._statistics.posts_limited += 1
        return _too_many("your address has posted more records than the node allows", wait_s)

    def _unauthorized(self, detail: str) -> Problem:
        self._statistics.requests_unauthorized += 1
        return Problem("auth-required", detail, {"www-authenticate": self.credentials.challenge})

    def note_refusal(self, problem: Problem, path: str, clock: Callable[[], float]) -> None:
        """Log the refusals of pings and of the two original routes, whose senders may never see the cause."""
        reason = problem.detail[:CAUSE_CHARS_MAX]
        if path in ORIGINAL_PATHS and self._causes_logged.allows(clock(), (path, reason)):
            _log.info("refused a request", code=problem.code, path=path, reason=reason)
        if not _as_routed(path).startswith(PING_PATHS_PREFIX):
            return
        if self._pings_logged.allows(clock(), (path[:200], problem.code)):
            # runitor's `-ping-key` invites users to put a token into the path.
            facts = {} if holds_token(path) else {"path": path[:200], "reason": reason}
            _log.warning("refused a ping", code=problem.code, **facts)

    def note_refused_line(self, code: str, reason: str, address: str, now_s: float) -> None:
        """Log why a line of a batch was refused. Its sender may read only the status, which is 200."""
        if self._logged.allows(now_s, ("line", code)):
            facts = {} if holds_token(reason) else {"reason": reason[:CAUSE_CHARS_MAX]}
            _log.warning("refused a line of a batch", code=code, address=address, **facts)

    def note_store_full(self, address: str, grant: Grant, now_s: float) -> None:
        """Log a client that the full store has refused, so that an operator can find a runaway one."""
        if self._full_logged.allows(now_s, (address, grant.name)):
            _log.warning("the full store refused a client", address=address, token=grant.name or None)

    def note_refused_command(self, reason: str, address: str, now_s: float) -> None:
        """Log the error that a Redis client gets. Some frameworks drop it, or hide its text."""
        # The first two words name the kind of error. The rest may quote the client, also in upper case.
        if self._logged.allows(now_s, ("command", *reason.split()[:2])):
            facts = {} if holds_token(reason.lower()) else {"reason": reason[:CAUSE_CHARS_MAX]}
            _log.warning("refused a Redis command", address=address, **facts)

    def _log_rarely(self, event: str, now_s: float, **facts: object) -> None:
        if self._logged.allows(now_s, event):
            _log.warning(event, **facts)


def _too_many(detail: str, wait_s: float) -> Problem:
    return Problem("too-many", detail, {"retry-after": str(math.ceil(wait_s))})


def _both(first: Callable[[], bool] | None, second: Callable[[], bool] | None) -> Callable[[], bool] | None:
    return (lambda: first() and second()) if first and second else first or second
