"""Signed sessions, for the pages' cookie and the legacy video site's `X-Session-Id`.

The node stores none. A session names an entry of the table or a flag, and has whatever rights that has now.
It is signed with HMAC-SHA256, under a key that is derived from the cluster key or saved by the node.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from hashlib import sha256
from typing import Final, Literal, NamedTuple

from itsdangerous import BadSignature, Signer

from api.access.browser import cookie_in, may_use_cookie
from api.access.credentials import Headers
from api.access.grant import EVERYTHING, READING, Grant
from api.access.named import EXPIRED_LOGIN, not_ready
from api.access.rules import Access
from api.errors import Problem, SiteProblem
from cluster.tokens.service import Tokens

IDLE_S: Final = 30 * 60
RENEW_AFTER_S: Final = 60

# Attributes of `Credentials`. If two have the same secret, the first counts.
_FLAGS: Final = ("write_token", "password", "admin_token", "read_token")

# Version, term, subject, time of the login, time of the last renewal, signature.
_FORMAT: Final = re.compile(r"1\.([brv])\.([0-9a-z_]{1,64})\.([0-9]{1,12})\.([0-9]{1,12})\.[-\w]+", re.ASCII)

# The legacy site's ids have no slash, so an account reaches no topic.
_UPLOAD: Final = re.compile(r"/upload/[^/]+")
_WATCH: Final = re.compile(
    r"/(?:videos|v1/files)/([^/]+)"
    r"|/v1/videos/([^/]+)(?:/(?:manifest\.mpd|master\.m3u8|poster\.jpg|[av][0-9]\.(?:mp4|m3u8)))?"
)

Ended = Literal["expired", "revoked"]


class Term(Enum):
    BROWSER = "b"
    REMEMBERED = "r"
    VIDEO_SITE = "v"


LIFE_S: Final = {Term.BROWSER: 12 * 3600, Term.REMEMBERED: 30 * 86_400, Term.VIDEO_SITE: 30 * 60}


@dataclass(frozen=True, slots=True)
class Session:
    """`subject` is an entry's key in hex, or one of `_FLAGS`. Times are Unix seconds."""

    term: Term
    subject: str
    began_s: int
    renewed_s: int

    @property
    def end_s(self) -> int:
        return self.began_s + LIFE_S[self.term]

    def is_over(self, now_s: int) -> bool:
        return now_s >= self.end_s or (self.term is Term.BROWSER and now_s >= self.renewed_s + IDLE_S)


class Login(NamedTuple):
    session: Session
    grant: Grant
    kind: Literal["token", "account", "setting"]


@dataclass(frozen=True, slots=True)
class Sessions:
    """Signs and opens sessions.

    Attributes:
        secrets: returns the keys for signing; the first is in use.
        is_video: whether an account may fetch this id.
    """

    access: Access
    table: Tokens
    secrets: Callable[[], Sequence[bytes]]
    wall_ms: Callable[[], int]
    is_video: Callable[[str], bool]

    def now_s(self) -> int:
        return self.wall_ms() // 1000

    def begin(self, term: Term, subject: str) -> Session:
        return Session(term, subject, self.now_s(), self.now_s())

    def subject_of(self, secret: bytes) -> str:
        """Return whose token or password this is, or an empty text. Checks neither user nor validity."""
        key = sha256(secret).digest()
        entry = self.table.get(key)
        if entry is not None and not entry.anonymous:
            return key.hex()
        return next((flag for flag in _FLAGS if getattr(self.access.credentials, flag) == key), "")

    def sign(self, session: Session) -> str:
        text = f"1.{session.term.value}.{session.subject}.{session.began_s}.{session.renewed_s}"
        return self._signer(session.subject).sign(text).decode()

    def open(self, text: str, terms: Sequence[Term]) -> Login | Ended | Problem:
        """The Problem is a 503: the node cannot tell yet."""
        match = _FORMAT.fullmatch(text)
        if match is None or Term(match[1]) not in terms:
            return "expired"
        session = Session(Term(match[1]), match[2], int(match[3]), int(match[4]))
        try:
            self._signer(session.subject).unsign(text)
        except BadSignature:
            return "revoked" if session.subject in _FLAGS else "expired"
        return "expired" if session.is_over(self.now_s()) else self.login(session)

    def of_cookie(self, headers: Headers, method: str, path: str) -> Login | Ended | Problem | None:
        text = cookie_in(headers)
        if not text or not may_use_cookie(headers, method, path):
            return None
        return self.open(text, (Term.BROWSER, Term.REMEMBERED))

    def login(self, session: Session) -> Login | Ended | Problem:
        if session.subject in _FLAGS:
            return self._of_flag(session)
        key = bytes.fromhex(session.subject)
        entry = self.table.get(key)
        if entry is not None and self.table.is_usable and entry.is_expired(self.wall_ms()):
            EXPIRED_LOGIN.set(entry)
            return "revoked"
        grant = self.access.grant_of_key(key)
        if entry is None or grant is None:
            return "revoked" if self.table.is_ready else not_ready()
        if isinstance(grant, Problem):
            return "revoked" if grant.status == 401 else grant
        return Login(session, self._until(session, grant), "account" if entry.password_hash else "token")

    def grant(self, headers: Headers, method: str, path: str) -> Grant | Problem | None:
        """For `Access.session_grant`. A cookie that has ended counts as none: browsers send it unasked."""
        names = dict(headers)
        found: Login | Ended | Problem | None = None
        if b"x-session-id" in names and b"authorization" not in names:
            found = self.open(names[b"x-session-id"].decode("latin-1"), (Term.VIDEO_SITE,))
            # The site's clients also send the ids of its own server, which need not stop a public request.
            if isinstance(found, str) and not self._is_public(method, path):
                return SiteProblem("002", "the session is unknown or has ended; log in at POST /user/NAME")
        elif b"cookie" in names:
            found = self.of_cookie(headers, method, path)
        if not isinstance(found, Login):
            return found if isinstance(found, Problem) else None
        if found.kind != "account" or self._is_for_accounts(method, path):
            return found.grant
        public = self.access.anonymous
        if public.read or public.post:
            return None
        return Problem("forbidden", "an account may only upload and watch videos whose id has no slash")

    def _is_public(self, method: str, path: str) -> bool:
        public = self.access.anonymous
        return (
            public.may_post("") if self.access.policies.of(method, path).writes else public.reads_everything
        )

    def _is_for_accounts(self, method: str, path: str) -> bool:
        if method == "POST":
            return _UPLOAD.fullmatch(path) is not None
        match = _WATCH.fullmatch(path)
        return method in ("GET", "HEAD") and match is not None and self.is_video(match[1] or match[2])

    def _of_flag(self, session: Session) -> Login | Ended:
        salt = self._salt(session.subject)
        if getattr(self.access.credentials, session.subject) is None:
            return "revoked"
        # Even the administrator's token gives a page no more than a write token.
        rights = READING if session.subject == "read_token" else EVERYTHING
        grant = self.access.grant_of_flag(rights, lambda: self._salt(session.subject) == salt)
        return Login(session, self._until(session, grant), "setting")

    def _until(self, session: Session, grant: Grant) -> Grant:
        """End the open feeds with the session, and with the key that signed it."""
        holds, secret = grant.is_valid, self.secrets()[0]

        def is_valid() -> bool:
            return self.now_s() < session.end_s and secret in self.secrets() and (holds is None or holds())

        # A page asks again after a cut, and may then do without its login.
        return replace(grant, is_valid=is_valid, on_cut=None)

    def _salt(self, subject: str) -> bytes:
        """A flag's secret is part of the signing key, so replacing it ends its sessions."""
        known = self.access.credentials
        digest: bytes | None = getattr(known, subject) if subject in _FLAGS else None
        return b"session" + (digest or b"") + (known.user.encode() if subject == "password" else b"")

    def _signer(self, subject: str) -> Signer:
        keys = self.secrets()[::-1]  # itsdangerous signs with the last
        return Signer(keys, self._salt(subject), key_derivation="hmac", digest_method=sha256)
