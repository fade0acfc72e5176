"""`/v1/session`: exchange a token or password for the pages' cookie."""

from base64 import b64encode
from dataclasses import replace
from typing import Final, Literal

import msgspec
import trio
from quart import Blueprint, Response, request

from api.access.browser import set_cookie
from api.access.grant import Grant, Need, needs
from api.access.policy import Exemption, exempt
from api.access.proxies import FORWARDED
from api.access.rules import WRONG_GUESS
from api.access.sessions import RENEW_AFTER_S, Login, Session, Sessions, Term
from api.errors import Problem
from api.http.body import client_address
from api.http.params import parse_json
from api.http.reply import json_response
from api.login.passwords import Passwords
from api.openapi.declare import JSON, ResponseDoc, operation
from api.routes.posting import body_bytes
from node.settings.config import Config

_HEADERS: Final = {"content-type": JSON, "cache-control": "no-store"}


class LoginBody(msgspec.Struct, frozen=True):
    """`secret` is a token, or the password of `user`. With `remember`, the session lasts 30 days."""

    secret: str
    user: str = ""
    remember: bool = False


class SessionView(msgspec.Struct, frozen=True):
    """Who the client is, and the prefixes of the ids that it may use; an empty prefix is everything. `kind`
    is empty without a session, and `ended` then says why its cookie no longer counts. An account may only
    upload and watch videos. `named_tokens` is whether `dayfly token add` works on this node. `remembered`
    is whether the session began with `remember`, and `encode` whether the client may have videos encoded.
    `https_url` is where the client reaches this node over HTTPS, if it has asked without a session and over
    plain HTTP, and the node has a certificate."""

    kind: Literal["", "token", "account", "setting"]
    name: str
    read: tuple[str, ...]
    post: tuple[str, ...]
    retract: tuple[str, ...]
    named_tokens: bool
    ended: Literal["", "expired", "revoked"] = ""
    remembered: bool = False
    encode: bool = False
    https_url: str = ""


_DECODER: Final = msgspec.json.Decoder(LoginBody)
_ADVICE: Final = '; send {"secret": "TOKEN"}, or {"user": "NAME", "secret": "PASSWORD"}'
SESSION_PATH: Final = "/v1/session"

_VIEW: Final = ResponseDoc(200, "The client's rights.", {JSON: SessionView})


def make_blueprint(sessions: Sessions, passwords: Passwords, config: Config) -> Blueprint:
    routes = Blueprint("session", __name__)

    @routes.post(SESSION_PATH)
    @needs(Need.PUBLIC)
    @exempt(Exemption.LOGIN, Exemption.READS_ONLY)
    @operation(
        _VIEW,
        problems=("bad-json", "auth-required", "forbidden", "too-many", "catching-up"),
        body={JSON: LoginBody},
    )
    async def log_in() -> Response:
        """Log in: exchange a token or password for a cookie."""
        sent = parse_json(await body_bytes(), _DECODER, _ADVICE, request.headers.get("content-type", ""))
        subject = await _subject(sessions, passwords, sent)
        login = sessions.login(sessions.begin(Term.REMEMBERED if sent.remember else Term.BROWSER, subject))
        if not isinstance(login, Login):
            raise login if isinstance(login, Problem) else _wrong()
        return json_response(_view(sessions, login.grant, login), _with_cookie(sessions, login.session))

    @routes.get(SESSION_PATH)
    @needs(Need.PUBLIC)
    @operation(_VIEW, problems=("catching-up",))
    async def show_session() -> Response:
        """Show what the client may do, and renew its session."""
        found = sessions.of_cookie(list(request.scope["headers"]), "GET", SESSION_PATH)
        if isinstance(found, Problem):
            raise found
        if not isinstance(found, Login):
            view = _view(sessions, _without_session(sessions))
            if not view.read and sessions.access.named is not None:  # The page then asks for nothing else.
                sessions.access.named.note_refused_login()
            view = msgspec.structs.replace(view, ended=found or "", https_url=_https_url(config))
            return json_response(view, _HEADERS)
        headers, now_s = _HEADERS, sessions.now_s()
        if now_s - found.session.renewed_s >= RENEW_AFTER_S:
            headers = _with_cookie(sessions, replace(found.session, renewed_s=now_s))
        return json_response(_view(sessions, found.grant, found), headers)

    @routes.delete(SESSION_PATH)
    @needs(Need.PUBLIC)
    @operation(_VIEW)
    async def log_out() -> Response:
        """Log out: clear the cookie. A copy of it stays valid until its token is revoked."""
        response = json_response(_view(sessions, sessions.access.anonymous), _HEADERS)
        # HTTPS also gets the plain cookie, and plain HTTP on the browser's own machine the Secure one.
        for secure in (False, True):
            cleared = set_cookie(list(request.scope["headers"]), "", 0, secure=secure)
            response.headers.add("set-cookie", cleared)
        return response

    return routes


async def _subject(sessions: Sessions, passwords: Passwords, sent: LoginBody) -> str:
    address, user, secret = client_address(request.scope), sent.user.strip(), sent.secret.strip().encode()
    subject = sessions.subject_of(secret)
    basic = b"Basic " + b64encode(user.encode() + b":" + secret)
    is_password = subject == "password" and sessions.access.credentials.right_of(basic) is None
    if user and (not subject or is_password):
        if account := await passwords.check(user, sent.secret, address):
            return account.key.hex()
        raise _wrong()
    grant = sessions.access.authenticate(basic, address, trio.current_time())
    if isinstance(grant, Problem):
        if grant.detail == WRONG_GUESS:  # Its advice is about a header, which a login does not have.
            raise _wrong()
        raise _wrong(grant.detail) if grant.status == 401 else grant
    if not subject:  # an open node takes any token as none
        raise _wrong()
    return subject


def _wrong(detail: str = "the user, password or token is wrong") -> Problem:
    return Problem("auth-required", detail, {"www-authenticate": 'Bearer realm="dayfly"'})


def _without_session(sessions: Sessions) -> Grant:
    """A proxy with a login of its own may add a token to each request."""
    given = request.headers.get("authorization", "").encode("latin-1")
    grant = given and sessions.access.authenticate(given, client_address(request.scope), trio.current_time())
    return grant if isinstance(grant, Grant) else sessions.access.anonymous


def _view(sessions: Sessions, grant: Grant, login: Login | None = None) -> SessionView:
    kind = login.kind if login else ""
    rights = grant.read, grant.post, grant.retract
    remembered = login is not None and login.session.term is Term.REMEMBERED
    return SessionView(
        kind, grant.name, *rights, sessions.table.has_table, remembered=remembered, encode=grant.encode
    )


def _with_cookie(sessions: Sessions, session: Session) -> dict[str, str]:
    age_s = session.end_s - sessions.now_s() if session.term is Term.REMEMBERED else None
    cookie = set_cookie(list(request.scope["headers"]), sessions.sign(session), age_s, secure=_is_https())
    return {**_HEADERS, "set-cookie": cookie}


def _https_url(config: Config) -> str:
    if config.http_cert is None or _is_https():
        return ""
    if config.public_url.startswith("https:"):
        return config.public_url
    if not FORWARDED.isdisjoint(name for name, _ in request.scope["headers"]):
        return ""  # The port is a proxy's, which does not pass TLS on.
    # One port serves both schemes, also if it is a published one.
    has_port = request.host.rpartition(":")[2].isdigit()
    return f"https://{request.host}{'' if has_port else ':80'}"


def _is_https() -> bool:
    """The headers need no trust: a client that lies only loses its own cookie."""
    said = request.headers.get("origin", "") or request.headers.get("x-forwarded-proto", "")
    return request.scope["scheme"] == "https" or said.startswith("https")
