"""HTTPS: load the certificate and key, and do the handshake."""

import socket
import ssl
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from api.errors import PROBLEM_JSON, Problem, problem_json
from node.inputs.text import sniff
from node.settings.certificates import PEM_BYTES_MAX
from node.settings.key_files import everybody_can_read

# For TLS 1.2 (RFC 9325 section 4.2).
CIPHERS: Final = "ECDHE+AESGCM:ECDHE+CHACHA20"

# RFC 8446 section 5.1. No HTTP request or Redis command begins with this byte.
_HANDSHAKE_RECORD: Final = b"\x16"

# OpenSSL's reasons for a key that does not belong to the certificate.
_MISMATCHES: Final = ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED")


def server_context(certificate: Path, key: Path | None) -> ssl.SSLContext:
    """Load a PEM certificate with its chain, and the key; if `key` is None, `certificate` contains it.

    Raises ValueError with a message that says what to do.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_COMPRESSION
    context.set_ciphers(CIPHERS)
    context.set_alpn_protocols(["http/1.1"])
    _read(certificate, "certificate", "CERTIFICATE", "--http-cert")
    _read(key or certificate, "private key", "PRIVATE KEY", "--http-key")
    try:
        context.load_cert_chain(certificate, key, password=_refuse_password)
    except ssl.SSLError as error:
        if error.reason in _MISMATCHES:
            raise ValueError(
                f"the private key in {key or certificate} does not belong to the certificate in "
                f"{certificate}; give the right key file with --http-key"
            ) from None
        raise ValueError(
            f"{certificate} and its key cannot be used ({error.reason}); check that both files are complete"
        ) from None
    return context


def _read(file: Path, what: str, mark: str, setting: str) -> None:
    """Diagnose an unusable PEM file with a ValueError that names the fix."""
    try:
        with file.open("rb") as opened:
            text, mode = opened.read(PEM_BYTES_MAX + 1), file.stat().st_mode
    except OSError as error:
        raise ValueError(
            f"{file} cannot be read: {error.strerror}; give a readable file with {setting}"
        ) from None
    if len(text) > PEM_BYTES_MAX:
        raise ValueError(f"{file} has more than {PEM_BYTES_MAX} bytes; give the right file with {setting}")
    if (encoding := sniff(text)[0]) not in ("", "utf-8"):  # OpenSSL reads the file itself
        raise ValueError(f"{file} is saved as {encoding.upper()}; save it as UTF-8")
    if f"{mark}-----".encode() not in text:
        raise ValueError(f"{file} contains no {what} in PEM format; give the right file with {setting}")
    # A group may read it: tools that renew certificates need that.
    if mark == "PRIVATE KEY" and everybody_can_read(mode):
        raise ValueError(f"the private key in {file} can be read by all users; run: chmod o= {file}")
    if mark == "PRIVATE KEY" and b"ENCRYPTED" in text:
        raise ValueError(
            f"the private key in {file} is encrypted; decrypt it first (openssl pkey -in ... -out ...)"
        )


def _refuse_password() -> str:
    raise ssl.SSLError("the key is encrypted")  # without this, OpenSSL asks for the password on the terminal


async def begins_with_tls(stream: trio.SocketStream) -> bool:
    """Wait for the client's first byte, and leave it unread. False also if the client has gone."""
    try:
        return await stream.socket.recv(1, socket.MSG_PEEK) == _HANDSHAKE_RECORD
    except OSError:
        return False


async def tls_handshake(stream: trio.SSLStream[trio.SocketStream]) -> bool:
    """Return whether it succeeded."""
    try:
        await stream.do_handshake()
    except trio.BrokenResourceError as error:
        if isinstance(error.__cause__, ssl.SSLError) and error.__cause__.reason == "HTTP_REQUEST":
            # The client has sent plain HTTP. A person may read this answer in a browser.
            with suppress(trio.BrokenResourceError):
                await stream.transport_stream.send_all(_plaintext_refusal())
        return False
    return True


def _plaintext_refusal() -> bytes:
    body = problem_json(Problem("bad-request", "this port speaks HTTPS only; write https:// in the address"))
    head = f"HTTP/1.1 400 Bad Request\r\ncontent-type: {PROBLEM_JSON}\r\nconnection: close\r\n"
    return f"{head}content-length: {len(body)}\r\n\r\n".encode() + body
