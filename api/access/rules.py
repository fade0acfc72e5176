"""Decide from its head whether a request is allowed.

The checks run in this order: host and origin, credentials, the right to retract, the posting rate. They
return the `Problem` to send, or None. Header names are in lower case, methods in upper case, and `now_s` is
monotonic.
"""

import binascii
import hmac
import math
from collections.abc import Container, Sequence
from dataclasses import dataclass
from enum import IntEnum
from hashlib import sha256
from ipaddress import IPv4Network, IPv6Network
from typing import Final

import structlog

from api.access.origin import SAFE_METHODS, check_host_and_origin, check_posting_get, cors_headers
from api.access.proxies import FORWARDED
from api.access.rates import AddressRates, count_lines, is_own_machine
from api.access.topics import credentials_in, posts_by_get
from api.errors import Problem
from api.statistics import ServerStatistics

# These need the administrator's token, even on an open node. Loopback is not enough: proxies run there.
ADMIN_PATHS_PREFIX: Final = "/v1/admin/"

# Asked before a command dares to send that token.
PROOF_PATH: Final = f"{ADMIN_PATHS_PREFIX}proof"

# Health checks of load balancers need no credentials.
OPEN_PATHS: Final = frozenset({"/healthz", "/readyz", "/status", PROOF_PATH})

# A POST to these changes nothing.
READING_POSTS: Final = frozenset({"/listAllRecentData", "/v1/account/token"})

# Default for one address; one core stores about twice as many. Local clients are exempt, because they could
# use up the core in other ways.
POSTS_PER_S: Final = 5_000.0

# Wrong credentials from one address. That is 17,000 a day, against 2 * 10^11 passwords of 8 random letters; a
# person does not mistype ten times in a row.
GUESSES_BURST, GUESSES_PER_S = 10, 0.2

# For each kind of refusal, so that an attacker cannot fill the log.
LOG_EVERY_S: Final = 60.0

# The only path that takes batches.
BATCH_ROUTE: Final = "/v1/records"

Headers = Sequence[tuple[bytes, bytes]]

_NDJSON: Final = b"application/x-ndjson"

_log: structlog.stdlib.BoundLogger = structlog.get_logger("api.access.rules")


def _as_routed(path: str) -> str:
    """Werkzeug drops doubled slashes at the start, so `//t/trigger` must need what `/t/trigger` needs."""
    return "/" + path.lstrip("/") if path.startswith("//") else path


def is_writing(method: str, path: str) -> bool:
    if method in SAFE_METHODS:
        return method != "OPTIONS" and posts_by_get(path)
    return path not in READING_POSTS


class Right(IntEnum):
    """WRITE includes READ."""

    NONE = 0
    READ = 1
    WRITE = 2


# Digests have one length, so the time of a comparison does not even leak the length of a secret.
@dataclass(frozen=True, slots=True)
class Credentials:
    """The accepted secrets, as SHA-256 digests; None if not set."""

    user: str = ""
    password: bytes | None = None
    write_token: bytes | None = None
    read_token: bytes | None = None
    admin_token: bytes | None = None

    @property
    def protect_writing(self) -> bool:
        return self.password is not None or self.write_token is not None

    @property
    def protect_reading(self) -> bool:
        return self.read_token is not None

    @property
    def challenge(self) -> str:
        """The value of WWW-Authenticate (RFC 9110 section 11.6.1)."""
        bearer = self.write_token is not None or self.read_token is not None
        return ", ".join(['Basic realm="dayfly", charset="UTF-8"'] + ['Bearer realm="dayfly"'] * bearer)

    def right_of(self, authorization: bytes) -> Right | None:
        """Return what an Authorization header allows, or None if its password or token is wrong."""
        scheme, _, given = authorization.strip().partition(b" ")
        if scheme.lower() not in (b"basic", b"bearer"):
            return None
        # Home Assistant sends a user and password as a token (`api/ntfy/account.py`).
        user, password = _split_basic(given.strip())
        token = given.strip() if scheme.lower() == b"bearer" else b""
        # Always compare with all secrets, so that the timing leaks nothing.
        is_user = _same(user, sha256(self.user.encode()).digest()) & _same(password, self.password)
        # Browsers, `curl -u` and the ntfy app can send a token only as a password, with any user name.
        may_write = is_user | _same(token, self.write_token) | _same(password, self.write_token)
        may_read = _same(token, self.read_token) | _same(password, self.read_token)
        if may_write or may_read:
            return Right.WRITE if may_write else Right.READ
        return Right.WRITE if _same(token or password, self.admin_token) else None

    def is_admin(self, headers: Headers) -> bool:
        given = [value.split() for name, value in headers if name == b"authorization"]
        if len(given) != 1 or len(given[0]) != 2:
            return False
        scheme, secret = given[0][0].lower(), given[0][1]
        token = secret if scheme == b"bearer" else _split_basic(secret)[1] if scheme == b"basic" else b""
        return _same(token, self.admin_token)


class Access:
    """The access rules of one server, and its rate limits by address.

    Args:
        hosts_allowed: in lower case. IP addresses and localhost are always allowed.
        posts_per_s: records for each address. None means `POSTS_PER_S`, with local clients exempt.
        open_retract: let remote clients retract even if posting needs no credentials.
        origins_allowed: other sites whose pages may use the node.
        trusted_proxies: the senders whose `X-Forwarded-For` names the client.

    Attributes:
        ntfy_paths: set by `create_app`, which knows all routes.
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
    ) -> None:
        self.trusted_proxies = trusted_proxies
        self.ntfy_paths: Container[str] = ()
        self._origins_allowed = origins_allowed
        self._open_retract = open_retract
        self.credentials = credentials or Credentials()
        self._hosts_allowed = hosts_allowed
        self._spares_own_machine = posts_per_s is None
        rate = POSTS_PER_S if posts_per_s is None else posts_per_s
        self._posts = None if math.isinf(rate) else AddressRates(rate, rate)
        self._guesses = AddressRates(GUESSES_PER_S, GUESSES_BURST)
        self._statistics = statistics or ServerStatistics()
        self._logged_s: dict[str, float] = {}

    def check(
        self,
        headers: Headers,
        method: str,
        path: str,
        address: str,
        now_s: float,
        *,
        is_websocket: bool,
        query: bytes = b"",
    ) -> Problem | None:
        """`path` is decoded and has no query. `address` is the client as `Sender.client` names it."""
        path = _as_routed(path)
        problem = check_host_and_origin(
            headers, method, is_websocket, self._hosts_allowed, self._origins_allowed
        )
        if problem is not None and problem.code == "bad-host":
            # Apps such as ntfy do not show the text of the error.
            self._log_rarely("refused a request", now_s, address=address, reason=problem.detail)
        # A CORS preflight has no credentials.
        may_ask = method == "OPTIONS" and self.cors_headers(headers)
        if problem is not None or path in OPEN_PATHS or may_ask:
            return problem
        if path.startswith(ADMIN_PATHS_PREFIX):
            return self._check_admin(headers)
        writes = not is_websocket and is_writing(method, path)
        if writes and method in SAFE_METHODS:
            problem = check_posting_get(headers, self._origins_allowed)
        if query and path in self.ntfy_paths:
            headers = [*headers, *credentials_in(headers, query)]
        problem = problem or self.check_credentials(headers, writes, address, now_s)
        # In ntfy, DELETE takes a notification off the screen, and the record stays.
        # An unfinished upload has no record yet.
        retracts = method == "DELETE" and path not in self.ntfy_paths and not path.startswith("/v1/uploads/")
        if problem is None and retracts:
            problem = self.check_retract(headers, address)
        if problem is None and writes:
            problem = self._check_rate(address, now_s)
        return problem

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
            "this node needs no password, so only programs on its own machine can take records back;"
            " ask a node on your machine, or start this one with --write-token or --open-retract"
        )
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
            raise problem
        rates.charge(address, records, now_s)

    def may_post(self, headers: Headers) -> bool:
        """Return whether a client may post records over its WebSocket."""
        # `check` does not decide this, because clients that may only read can open a WebSocket, too.
        if not self.credentials.protect_writing:
            return True
        given = [value for name, value in headers if name == b"authorization"]
        return len(given) == 1 and self.credentials.right_of(given[0]) is Right.WRITE

    def may_read(self, headers: Headers) -> bool:
        """Return whether the answer to a write request may describe what the node holds."""
        if not self.credentials.protect_reading:
            return True
        given = [value for name, value in headers if name == b"authorization"]
        return len(given) == 1 and self.credentials.right_of(given[0]) is not None

    def is_publisher(self, headers: Headers) -> bool:
        """Return whether a client at `/websocket` publishes records. If not, it receives them."""
        if self.credentials.protect_writing:
            return self.may_post(headers)
        # The node needs no credentials. Then a client that sends some anyway wants to publish.
        return not self.credentials.protect_reading and any(name == b"authorization" for name, _ in headers)

    def check_credentials(self, headers: Headers, writes: bool, address: str, now_s: float) -> Problem | None:
        known = self.credentials
        if not (known.protect_writing or known.protect_reading):
            return None
        needed = Right.NONE
        if known.protect_writing if writes else known.protect_reading:
            needed = Right.WRITE if writes else Right.READ
        given = [value for name, value in headers if name == b"authorization"]
        if needed is Right.NONE:  # senders of Web Push sign with the scheme `vapid`, which is no login
            given = [value for value in given if value.lstrip().lower().startswith((b"basic", b"bearer"))]
        # Wrong credentials are refused even where none are needed, so that a user notices a typing error at
        # once.
        if not given and needed is Right.NONE:
            return None
        if not given:
            what = "posting" if writes else "reading"
            return self._unauthorized(f"{what} needs a user and password, or a token")
        wait_s = self._guesses.delay_s(address, now_s)
        if wait_s > 0 and not known.is_admin(headers):  # too long to guess, and others share its address
            self._statistics.requests_unauthorized += 1
            return _too_many("too many wrong passwords or tokens came from your address", wait_s)
        right = known.right_of(given[0]) if len(given) == 1 else None
        if right is None:
            self._guesses.charge(address, 1, now_s)
            problem = self._unauthorized("the password or token is wrong")
            refused = self._statistics.requests_unauthorized
            self._log_rarely(
                "a client sent a wrong password or token",
                now_s,
                address=address,
                requests_unauthorized=refused,
            )
            return problem
        if right < needed:
            return Problem(
                "forbidden", "this token allows reading only; posting needs a write token or a password"
            )
        return None

    def _check_admin(self, headers: Headers) -> Problem | None:
        if self.credentials.is_admin(headers):
            return None
        self._statistics.requests_unauthorized += 1
        detail = "this needs the administrator's token; use `dayfly reload` as the user who runs the node"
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

    def _log_rarely(self, event: str, now_s: float, **facts: object) -> None:
        if now_s - self._logged_s.get(event, -math.inf) >= LOG_EVERY_S:
            self._logged_s[event] = now_s
            _log.warning(event, **facts)


def _too_many(detail: str, wait_s: float) -> Problem:
    return Problem("too-many", detail, {"retry-after": str(math.ceil(wait_s))})


def _split_basic(given: bytes) -> tuple[bytes, bytes]:
    """Return user and password (RFC 7617), both empty if malformed."""
    try:
        user, _, password = binascii.a2b_base64(given, strict_mode=True).partition(b":")
    except binascii.Error:
        return b"", b""
    return user, password.strip(b" ")  # as the node does with its own secrets


def _same(given: bytes, digest: bytes | None) -> bool:
    return digest is not None and hmac.compare_digest(sha256(given).digest(), digest)
