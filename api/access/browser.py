"""What a browser's request says about its session: the cookie, and whether it may count."""

from contextvars import ContextVar
from typing import Final

from api.access.credentials import Headers
from api.access.origin import SAFE_METHODS, is_own_origin, port_of
from api.access.topics import posts_by_get

# A login is read before its sender is known.
LOGIN_BYTES_MAX: Final = 4096

# Browsers take a cookie with this prefix only over HTTPS, and only for exactly this host.
_SECURE: Final = "__Host-"

_PAGE: Final = (b"x-requested-with", b"dayfly")

# Set for each request to a node that can answer 401, and read only if it does.
CURRENT_HEADERS: Final = ContextVar[Headers]("headers", default=())


def wants_page(headers: Headers) -> bool:
    return dict(headers).get(b"accept", b"").startswith(b"text/html")


def has_small_body(headers: Headers) -> bool:
    sent = dict(headers)
    length = sent.get(b"content-length", b"0")
    is_known = b"transfer-encoding" not in sent and length.isdigit() and len(length) < 10
    return is_known and int(length) <= LOGIN_BYTES_MAX


def cookie_name(headers: Headers, *, secure: bool) -> str:
    """Return the name of the session's cookie.

    Cookies ignore ports, so the name has it. HTTP cannot replace a Secure cookie, so that has its own.
    """
    port = port_of(dict(headers).get(b"host", b"").decode("latin-1"))
    name = f"dayfly-{port}" if port else "dayfly"
    return _SECURE + name if secure else name


def set_cookie(headers: Headers, value: str, age_s: int | None, *, secure: bool) -> str:
    """Return a value for `Set-Cookie`. Without `age_s`, the browser forgets it when it is closed."""
    age = "" if age_s is None else f"; Max-Age={age_s}"
    name = cookie_name(headers, secure=secure)
    only_https = "; Secure" if secure else ""
    return f"{name}={value}; Path=/; HttpOnly; SameSite=Strict{only_https}{age}"


def cookie_in(headers: Headers) -> str:
    pairs = (
        pair for name, line in headers if name == b"cookie" for pair in line.decode("latin-1").split(";")
    )
    cookies = {name: value for name, _, value in (pair.strip().partition("=") for pair in pairs)}
    if not cookies:
        return ""
    name = cookie_name(headers, secure=False)
    return cookies.get(_SECURE + name) or cookies.get(name, "")


def may_use_cookie(headers: Headers, method: str, path: str) -> bool:
    """`SameSite` does not keep out the pages on other ports of this host, nor those of sibling domains."""
    if method in SAFE_METHODS and posts_by_get(path):
        return False
    sent = dict(headers)
    if b"origin" in sent:  # `--http-origin` lets a site send its own token, not the user's session
        return is_own_origin(sent[b"origin"].decode("latin-1"), sent.get(b"host", b"").decode("latin-1"))
    is_foreign = sent.get(b"sec-fetch-site") in (b"same-site", b"cross-site")
    return not is_foreign or (method in SAFE_METHODS and sent.get(b"sec-fetch-dest") == b"document")


def has_own_login(headers: Headers) -> bool:
    """Return whether one of our pages sent the request. A Basic challenge would open a second dialog."""
    return _PAGE in headers or bool(cookie_in(headers))
