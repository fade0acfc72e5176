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

from cluster.system import tune
from node.client.connection import http_connection, url_auth
from node.client.request import NodeRefused, NodeUnreachable
from node.client.tus import TusUpload
from node.files.targets.outgoing import ArrivingFile, NotStreamable, OutgoingFile, TargetError, UploadBroken
from node.version import VERSION
from validator.manifest import FILE_BYTES_MAX

# The socket timeout: the target neither takes bytes nor responds.
TARGET_SILENCE_S = 30.0

# Before the second and third attempt. Progress resets the count.
_PAUSES_S = (0.5, 1.5)

_BUSY = (423, 429, 503)

# The most that fills up a form whose file is shorter than its bound, because fields followed it.
_EPILOGUE_BYTES_MAX = 16 * 1024

# A full send buffer of megabytes would make a slow target look like one that hangs.
_UNSENT_BYTES_MAX = 256 * 1024


def send_to_server(url: SplitResult, outgoing: OutgoingFile | ArrivingFile) -> None:
    """Retries where that is safe. Raises TargetError."""
    path = (url.path or "/") + f"?{url.query}" * bool(url.query)
    resumes = url.scheme.startswith("tus+")
    if isinstance(outgoing, ArrivingFile):
        tus = TusUpload(partial(_ask, url), FILE_BYTES_MAX)
        by_tus = partial(_stream_rest, tus, path, outgoing)
    else:
        tus = TusUpload(partial(_ask, url), outgoing.manifest.size)
        by_tus = partial(_send_rest, tus, path, outgoing)
    attempt = by_tus if resumes else partial(_send_form, url, path, outgoing)
    pauses_s, furthest, before = iter(_PAUSES_S), 0, None
    while error := _failure(attempt, resumes):
        if before and isinstance(error, NotStreamable):
            raise before
        before = error
        if tus.furthest > furthest:  # a proxy may cut every long request
            pauses_s, furthest = iter(_PAUSES_S), tus.furthest
        if (pause_s := next(pauses_s, None)) is None or not error.repeatable:
            if (
                error.status < 500
                and not tus.furthest
                and _host(tus.named_host) not in ("", _host(url.netloc))
            ):
                why = "its Location names another host or port, and the node sends files only to the target"
                raise TargetError(error.status, f"{error}; {why}")
            raise error
        time.sleep(pause_s)
        outgoing.check()


def _host(netloc: str) -> str:
    return re.sub(r"^.*@|:(80|443)$", "", netloc).lower()


def _failure(attempt: Callable[[], None], resumes: bool) -> TargetError | None:
    try:
        attempt()
    except NodeRefused as refused:
        words = f"{refused.status} {http.client.responses.get(refused.status, '')}".strip()
        # After a 502 the server may have stored a form. With tus, the node can ask what has arrived.
        may_ask = resumes and (refused.status in (408, 409) or refused.status >= 500)
        return TargetError(refused.status, f"the target answered {words}", may_ask or refused.status in _BUSY)
    except NodeUnreachable as error:
        return TargetError(502, str(error), repeatable=True)
    except TargetError as error:
        return error
    return None


def _send_form(url: SplitResult, path: str, outgoing: OutgoingFile | ArrivingFile) -> None:
    boundary, name = secrets.token_hex(16), outgoing.name.replace('"', "%22")
    head = (
        f'--{boundary}\r\nContent-Disposition: form-data; name="file"; filename="{name}"\r\n'
        f"Content-Type: {outgoing.content_type}\r\n\r\n"
    ).encode()
    tail = f"\r\n--{boundary}--".encode()
    headers = {"content-type": f"multipart/form-data; boundary={boundary}"}
    if isinstance(outgoing, ArrivingFile):
        length, end = outgoing.size_max, _end_of_form(outgoing, tail)
    else:
        length, end = outgoing.manifest.size + len(b"\r\n"), iter([tail + b"\r\n"])
    if length is not None:  # not every server reads a chunked request
        headers["content-length"] = str(len(head) + length + len(tail))
    _ask(url, "POST", path, chain([head], outgoing.blocks(), end), headers)


def _end_of_form(arriving: ArrivingFile, tail: bytes) -> Iterator[bytes]:
    """Reach the announced length with an epilogue (RFC 2046 section 5.1.1), usually one line break."""
    spare = 2 if arriving.size_max is None else arriving.size_max - arriving.offset
    if spare > _EPILOGUE_BYTES_MAX:
        raise NotStreamable("the file is shorter than the node announced")
    arriving.may_be_whole = True
    yield tail + (b"\r\n" * spare)[:spare]


def _stream_rest(tus: TusUpload, path: str, arriving: ArrivingFile) -> None:
    """The server learns the length last, so until then the upload cannot be complete."""
    if (offset := tus.offset()) is None:
        tus.begin(path, arriving.name, arriving.content_type, deferred=True)
        offset = 0
    if not arriving.may_be_whole or offset < tus.size:
        try:
            taken = tus.append(offset, arriving.blocks(offset))
        except UploadBroken:
            with suppress(NodeRefused, TargetError):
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
    url: SplitResult, method: str, path: str, body: Iterable[bytes] | None, headers: Mapping[str, str]
) -> Message:
    """Send one request, and return the response headers. Redirects are not followed."""
    headers = {**headers, "user-agent": f"dayfly-target/{VERSION}"}
    if url.username is not None:
        headers |= url_auth(url)
    connected = sent = False
    try:
        with closing(http_connection(url, TARGET_SILENCE_S)) as connection:
            connection.connect()
            connected = True
            tune(connection.sock, socket.IPPROTO_TCP, "TCP_NOTSENT_LOWAT", _UNSENT_BYTES_MAX)
            with suppress(ConnectionError, ssl.SSLEOFError):  # a server can refuse before it has read all
                connection.request(method, path, body, headers)
                sent = True
            response = connection.getresponse()
            response.close()
    except TimeoutError:
        what = "did not answer" if sent or not connected else "took nothing"
        raise TargetError(504, f"the target {what} for {TARGET_SILENCE_S:.0f} s") from None
    except ssl.SSLCertVerificationError as error:
        raise TargetError(502, f"the certificate is not trusted ({error.verify_message})") from None
    except (OSError, ValueError, http.client.HTTPException) as error:
        what = "the connection broke" if connected else "cannot connect"
        why = getattr(error, "strerror", None) or "there was no valid answer"
        raise TargetError(502, f"{what} ({why})", repeatable=not sent or method != "POST") from None
    if not 200 <= response.status < 300:
        raise NodeRefused(response.status)
    if not sent:
        raise TargetError(502, f"the target answered {response.status}, but did not take the whole file")
    return response.headers
