"""Send one message to the URL of a rule: to ntfy, to a webhook, or through Apprise.

A failure is `final` if the service has refused the text, and `away` if no message could have caused it.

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
from node.delivery.failure import CLIENT_ERRORS, SERVER_ERRORS, Failure, StatusTable, classify
from node.delivery.signing import signing_key
from node.notify.destinations import ntfy, through_apprise, webhook
from node.notify.message import Message
from node.notify.rule import Rule

SEND_TIMEOUT_S = 30.0
"""For one message as a whole."""

READ_TIMEOUT_S = 15.0
"""For each step on an open connection."""

_OWN_SCHEMES = ("http", "https", "ntfy+http", "ntfy+https")
_URL = re.compile(r"([a-z][a-z0-9+.-]{0,31})://[^\x00-\x1f\x7f]*", re.IGNORECASE | re.ASCII)
_EXAMPLE = "write for example ntfy+https://ntfy.sh/TOPIC"

# The service has refused the text, and may accept another one.
_TEXT_REFUSED = {400, 413, 422}
_STATUSES = StatusTable(
    away={*range(400), 401, 408, 429, 502, 503, 504},
    retry={*CLIENT_ERRORS, *SERVER_ERRORS} - _TEXT_REFUSED,
)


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
) -> Failure | None:
    """Return None if the receiver took the message. Never raises, and ends within `SEND_TIMEOUT_S`."""
    if reason := url_error(rule.url) or secret_error(rule.secret):
        return Failure(reason, away=True)
    with trio.move_on_after(SEND_TIMEOUT_S):
        try:
            if _scheme(rule.url) in _OWN_SCHEMES:
                return await _post(rule, message, cluster, ttl_ms, wall_ms, connect_s)
            outcome = await through_apprise.send(rule.url, message, connect_s, READ_TIMEOUT_S, SEND_TIMEOUT_S)
        except OSError as error:
            return _no_answer(rule, error, unconnected=False)
        except (http.client.HTTPException, ValueError) as error:
            # The text of these can quote the request.
            return Failure(f"{rule.shown_url} gave no valid answer ({type(error).__name__})", away=True)
        if isinstance(outcome, Answer):
            return _failure_of(rule, outcome)
        if isinstance(outcome, through_apprise.NoConnection):
            return Failure(f"{rule.shown_url} failed: {outcome.reason}", away=True, unconnected=True)
        if outcome:
            return Failure(f"{rule.shown_url} failed: {outcome}")
        return None
    return Failure(f"{rule.shown_url} does not answer (timed out)", away=True)


async def _post(
    rule: Rule, message: Message, cluster: str, ttl_ms: int, wall_ms: Callable[[], int], connect_s: float
) -> Failure | None:
    """Send a message to a URL with one of `_OWN_SCHEMES`."""
    # In `ntfy+https://…`, the service is `ntfy`. A webhook has none.
    scheme = _scheme(rule.url)
    service, _, protocol = scheme.rpartition("+")
    url = protocol + rule.url[len(scheme) :]
    read_bytes = 0
    if service == "ntfy":
        # Each heartbeat must replace the one that waits. Two clusters may share a topic.
        series = f"\n{rule.name}" if rule.every_ms else message.sequence or message.id
        body, headers = ntfy.request(urlsplit(url), message, f"{cluster}\n{series}")
        read_bytes = 16  # enough to tell a web page from ntfy's JSON
    else:
        body, headers = webhook.request(rule, message, ttl_ms, wall_ms())
    # Each endpoint has threads of its own, so a receiver that hangs holds up no other.
    endpoint = Endpoint(url, READ_TIMEOUT_S, 1, wall_ms, _tls() if protocol == "https" else None)
    try:
        answer = await endpoint.post(
            body, headers, read_bytes=read_bytes, connect_s=connect_s, is_probe=message.is_probe
        )
    except OSError as error:
        return _no_answer(rule, error, unconnected=not endpoint.has_connected)
    if not answer.is_success:
        return _failure_of(rule, answer)
    if answer.body.lstrip().startswith(b"<"):
        return Failure(f"{rule.shown_url} answered with a web page; it is no ntfy server", away=True)
    return None


def _no_answer(rule: Rule, error: OSError, *, unconnected: bool) -> Failure:
    reason = f"{rule.shown_url} does not answer ({error.strerror or error})"
    return Failure(reason, away=True, unconnected=unconnected)


def _failure_of(rule: Rule, answer: Answer) -> Failure:
    reason = f"{rule.shown_url} answered {answer.words}"
    if 300 <= answer.status < 400:
        reason += "; redirects are not followed, so give the final URL"
    return classify(answer.status, _STATUSES, reason, answer.pause_s)


def _scheme(url: str) -> str:
    match = _URL.fullmatch(url)
    return match[1].lower() if match else ""


@cache
def _tls() -> ssl.SSLContext:
    """Return one context for all requests, since reading the system's certificates costs many requests."""
    return ssl.create_default_context()
