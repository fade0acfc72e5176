"""Send one message to the URL of a rule: to ntfy, to a webhook, or through Apprise.

A URL is a secret. No text that these functions return has more of it than `Rule.shown_url`.
"""

import http.client
import re
import ssl
from collections.abc import Callable
from functools import cache
from urllib.parse import urlsplit

import trio

from node.delivery.endpoint import Answer, Endpoint
from node.delivery.signing import signing_key
from node.notify.destinations import ntfy, through_apprise, webhook
from node.notify.message import Message, Refusal
from node.notify.rule import Rule

SEND_TIMEOUT_S = 30.0
"""For one message as a whole."""

READ_TIMEOUT_S = 15.0
"""For each step on an open connection."""

_OWN_SCHEMES = ("http", "https", "ntfy+http", "ntfy+https")
_URL = re.compile(r"([a-z][a-z0-9+.-]{0,31})://[^\x00-\x1f\x7f]*", re.IGNORECASE | re.ASCII)
_EXAMPLE = "write for example ntfy+https://ntfy.sh/TOPIC"

# The receiver may accept another message.
_ABOUT_MESSAGE = (400, 413, 422)
# No message causes these.
_ABOUT_SERVICE = (401, 408, 429, 502, 503, 504)


def url_error(url: str) -> str:
    """Return why this node cannot send to `url`, or "". Apprise is not asked; see `check_url`."""
    scheme = _scheme(url)
    if not scheme:
        return f"this is not a URL; {_EXAMPLE}"
    if scheme not in _OWN_SCHEMES:
        return through_apprise.missing(scheme)
    try:
        parts = urlsplit(url)
        is_valid = bool((parts.hostname or "").encode("idna")) and parts.port != 0 and " " not in parts.netloc
    except ValueError:
        is_valid = False
    if not is_valid:
        return f"the URL has no valid host and port; {_EXAMPLE}"
    return ntfy.url_error(parts) if scheme.startswith("ntfy+") else ""


async def check_url(url: str) -> str:
    """Like `url_error`, but also let Apprise read a URL that is meant for it. Nothing is sent."""
    if (error := url_error(url)) or _scheme(url) in _OWN_SCHEMES:
        return error
    with trio.move_on_after(SEND_TIMEOUT_S):
        return await through_apprise.check(url, SEND_TIMEOUT_S)
    return f"Apprise did not read the URL within {SEND_TIMEOUT_S:g} s; try again"


def secret_error(secret: str) -> str:
    """Return why `secret` cannot sign a webhook, or "". An empty one signs nothing."""
    try:
        if secret:
            signing_key(secret)
    except ValueError as error:
        return f"the secret is not valid; {error}"
    return ""


async def send(
    rule: Rule, message: Message, *, cluster: str, ttl_ms: int, wall_ms: Callable[[], int], connect_s: float
) -> Refusal | None:
    """Return None if the receiver took the message. Never raises, and ends within `SEND_TIMEOUT_S`."""
    if reason := url_error(rule.url) or secret_error(rule.secret):
        return Refusal(reason)
    with trio.move_on_after(SEND_TIMEOUT_S):
        try:
            if _scheme(rule.url) in _OWN_SCHEMES:
                return await _post(rule, message, cluster, ttl_ms, wall_ms, connect_s)
            outcome = await through_apprise.send(rule.url, message, connect_s, READ_TIMEOUT_S, SEND_TIMEOUT_S)
        except OSError as error:
            return Refusal(f"{rule.shown_url} does not answer ({error.strerror or error})")
        except (http.client.HTTPException, ValueError) as error:
            # The text of these can quote the request.
            return Refusal(f"{rule.shown_url} gave no valid answer ({type(error).__name__})")
        if isinstance(outcome, Answer):
            return _refusal(rule, outcome)
        return Refusal(f"{rule.shown_url} failed: {outcome}", may_be_about_message=True) if outcome else None
    return Refusal(f"{rule.shown_url} does not answer (timed out)")


async def _post(
    rule: Rule, message: Message, cluster: str, ttl_ms: int, wall_ms: Callable[[], int], connect_s: float
) -> Refusal | None:
    scheme = _scheme(rule.url)
    is_ntfy = scheme.startswith("ntfy+")
    url = rule.url[len("ntfy+") :] if is_ntfy else rule.url
    if is_ntfy:
        # Each heartbeat must replace the one that waits. Two clusters may share a topic.
        series = f"\n{rule.name}" if rule.every_ms else message.sequence or message.id
        body, headers = ntfy.request(urlsplit(url), message, f"{cluster}\n{series}")
    else:
        body, headers = webhook.request(rule, message, ttl_ms, wall_ms())
    # Each endpoint has threads of its own, so a receiver that hangs holds up no other.
    endpoint = Endpoint(url, READ_TIMEOUT_S, 1, wall_ms, _tls() if scheme.endswith("https") else None)
    answer = await endpoint.post(body, headers, read_bytes=16 if is_ntfy else 0, connect_s=connect_s)
    if not 200 <= answer.status < 300:
        return _refusal(rule, answer)
    if answer.body.lstrip().startswith(b"<"):
        return Refusal(f"{rule.shown_url} answered with a web page; it is no ntfy server")
    return None


def _refusal(rule: Rule, answer: Answer) -> Refusal:
    hint = "; redirects are not followed, so give the final URL" if 300 <= answer.status < 400 else ""
    reason = f"{rule.shown_url} answered {answer.words}{hint}"
    may_be_about_message = answer.status >= 400 and answer.status not in _ABOUT_SERVICE
    return Refusal(reason, answer.pause_s, answer.status in _ABOUT_MESSAGE, may_be_about_message)


def _scheme(url: str) -> str:
    match = _URL.fullmatch(url)
    return match[1].lower() if match else ""


@cache
def _tls() -> ssl.SSLContext:
    """Reading the system's certificates costs many times as much as a request."""
    return ssl.create_default_context()
