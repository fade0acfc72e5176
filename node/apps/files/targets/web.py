"""Blocking uploads to an HTTP server, as multipart/form-data or with tus."""

import http.client
import re
import secrets
import socket
import ssl
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing, suppress
from email.message import Message
from functools import partial
from itertools import chain
from urllib.parse import SplitResult

import trio

from cluster.system import tune
from node.apps.files.targets.outgoing import (
    TARGET_SILENCE_S,
    ArrivingFile,
    NotStreamable,
    OutgoingFile,
    UploadBroken,
)
from node.delivery.failure import SERVER_ERRORS, Failure, StatusTable, classify
from node.delivery.proxy import Route, proxy_for
from node.http_client.connection import send_request, url_auth
from node.http_client.errors import NodeRefused, NodeUnreachable
from node.http_client.tus import TusUpload
from node.version import VERSION
from validator.manifest import FILE_BYTES_MAX

# Before the second and third attempt. Progress resets the count.
_PAUSES_S = (0.5, 1.5)

# After another server error, the server may have stored a form. With tus, the node can ask what has arrived.
_FORM_STATUSES = StatusTable(unreachable=(423, 429, 503))
_TUS_STATUSES = StatusTable(unreachable=(423, 429, 503), retry={408, 409, *SERVER_ERRORS})

# The most that fills up a form whose file is shorter than its bound, because fields followed it.
_EPILOGUE_BYTES_MAX = 16 * 1024

# A full send buffer of megabytes would make a slow target look like one that hangs.
_UNSENT_BYTES_MAX = 256 * 1024


def send_to_server(url: SplitResult, outgoing: OutgoingFile | ArrivingFile) -> None:
    """Upload a file, and retry where that cannot store it twice. Raises Failure.

    Call it in a thread of trio.
    """
    path = url.path or "/"
    if url.query:
        path += f"?{url.query}"
    resumes = url.scheme.startswith("tus+")
    url = url._replace(scheme=url.scheme.removeprefix("tus+"))
    route = Route(url, trio.from_thread.run(proxy_for, url))
    if isinstance(outgoing, ArrivingFile):
        ask = partial(_ask, route, TARGET_SILENCE_S)
        tus = TusUpload(ask, FILE_BYTES_MAX)
        by_tus = partial(_stream_rest, tus, path, outgoing)
    else:
        ask = partial(_ask, route, outgoing.answer_s)
        tus = TusUpload(ask, outgoing.manifest.size)
        by_tus = partial(_send_rest, tus, path, outgoing)
    attempt = by_tus if resumes else partial(_send_form, ask, path, outgoing)
    pauses_s = iter(_PAUSES_S)
    furthest = 0
    previous: Failure | None = None
    while failure := _failure(attempt, resumes, route):
        if previous and isinstance(failure, NotStreamable):
            raise previous
        previous = failure
        if tus.furthest > furthest:  # a proxy may cut every long request
            pauses_s = iter(_PAUSES_S)
            furthest = tus.furthest
        pause_s = next(pauses_s, None)
        if pause_s is None or failure.final:
            raise _with_location_hint(failure, tus, url)
        time.sleep(pause_s)
        outgoing.check()


def _with_location_hint(failure: Failure, tus: TusUpload, url: SplitResult) -> Failure:
    """Return the failure, with a hint if the server's `Location` is its likely cause."""
    if failure.status >= 500 or tus.furthest or _host(tus.named_host) in ("", _host(url.netloc)):
        return failure
    why = "its Location names another host or port, and the node sends files only to the target"
    return Failure(f"{failure}; {why}", final=True, status=failure.status)


def _host(netloc: str) -> str:
    return re.sub(r"^.*@|:(80|443)$", "", netloc).lower()


def _failure(attempt: Callable[[], None], resumes: bool, route: Route) -> Failure | None:
    try:
        attempt()
    except NodeRefused as refused:
        words = f"{refused.status} {http.client.responses.get(refused.status, '')}".strip()
        table = _TUS_STATUSES if resumes else _FORM_STATUSES
        return classify(refused.status, table, f"{route.answerer('the target')} answered {words}")
    except NodeUnreachable as error:
        return Failure(str(error), unreachable=True, status=502)
    except Failure as error:
        return error
    return None


def _send_form(ask: Callable[..., Message], path: str, outgoing: OutgoingFile | ArrivingFile) -> None:
    boundary, name = secrets.token_hex(16), outgoing.name.replace('"', "%22")
    head = (
        f'--{boundary}\r\nContent-Disposition: form-data; name="file"; filename="{name}"\r\n'
        f"Content-Type: {outgoing.content_type}\r\n\r\n"
    ).encode()
    tail = f"\r\n--{boundary}--".encode()
    headers = {"content-type": f"multipart/form-data; boundary={boundary}"}
    if isinstance(outgoing, ArrivingFile):
        length, end = outgoing.length, _end_of_form(outgoing, tail)
    else:
        length, end = outgoing.manifest.size + len(b"\r\n"), iter([tail + b"\r\n"])
    if length is not None:  # not every server reads a chunked request
        headers["content-length"] = str(len(head) + length + len(tail))
    ask("POST", path, chain([head], outgoing.blocks(), end), headers)


def _end_of_form(arriving: ArrivingFile, tail: bytes) -> Iterator[bytes]:
    """Reach the announced length with an epilogue (RFC 2046 section 5.1.1), usually one line break."""
    spare = 2 if arriving.length is None else arriving.length - arriving.offset
    if spare > _EPILOGUE_BYTES_MAX:
        raise NotStreamable("the file is shorter than the node announced")
    arriving.may_be_whole = True
    yield tail + (b"\r\n" * spare)[:spare]


def _stream_rest(tus: TusUpload, path: str, arriving: ArrivingFile) -> None:
    """Send what the server lacks of an arriving file. The length goes last, and completes the upload."""
    if (offset := tus.offset()) is None:
        tus.begin(path, arriving.name, arriving.content_type, deferred=True)
        offset = 0
    if not arriving.may_be_whole or offset < tus.size:
        try:
            taken = tus.append(offset, arriving.blocks(offset))
        except UploadBroken:
            with suppress(NodeRefused, Failure):
                tus.terminate()
            raise
        if taken != arriving.offset:
            raise NodeUnreachable(f"the server took {taken} of {arriving.offset} bytes")
        tus.size, arriving.may_be_whole = taken, True
    tus.declare_length()


def _send_rest(tus: TusUpload, path: str, outgoing: OutgoingFile) -> None:
    if (offset := tus.offset()) is None:
        tus.begin(path, outgoing.name, outgoing.content_type)
        offset = 0
    if offset < tus.size:
        tus.finish(offset, outgoing.blocks(offset))


def _ask(
    route: Route,
    answer_s: float,
    method: str,
    path: str,
    body: Iterable[bytes] | None,
    headers: Mapping[str, str],
) -> Message:
    """Send one request, and return the response headers. Redirects are not followed."""
    target, for_proxy = route.addressed(path)
    headers = {**headers, **for_proxy, "user-agent": f"dayfly-target/{VERSION}"}
    if route.url.username is not None:
        headers |= url_auth(route.url)
    connected = sent = False
    try:
        with closing(route.connection(TARGET_SILENCE_S)) as connection:
            connection.connect()
            connected = True
            tune(connection.sock, socket.IPPROTO_TCP, "TCP_NOTSENT_LOWAT", _UNSENT_BYTES_MAX)
            sent = send_request(connection, method, target, body, headers)
            if sent:
                connection.sock.settimeout(answer_s)
            response = connection.getresponse()
            response.close()
    except TimeoutError:
        what = "did not answer" if sent or not connected else "took nothing"
        silence_s = answer_s if sent else TARGET_SILENCE_S
        who = "the target or the proxy" if route.proxy else "the target"
        raise Failure(f"{who} {what} for {silence_s:.0f} s", final=True, status=504, timed_out=True) from None
    except ssl.SSLCertVerificationError as error:
        raise Failure(
            f"the certificate is not trusted ({error.verify_message})", final=True, status=502
        ) from None
    except (OSError, ValueError, http.client.HTTPException) as error:
        what = "the connection broke" if connected else "cannot connect"
        why = route.cause_of(error) if isinstance(error, OSError) else "there was no valid answer"
        may_be_stored = sent and method == "POST"
        raise Failure(f"{what} ({why})", final=may_be_stored, status=502) from None
    if not 200 <= response.status < 300:
        raise NodeRefused(response.status)
    if not sent:
        raise Failure(
            f"the target answered {response.status}, but did not take the whole file", final=True, status=502
        )
    return response.headers
