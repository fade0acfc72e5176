"""`dayfly health`.

Orchestrators run it every few seconds, so it imports neither click nor the node and takes under 0.1 s of CPU.
"""

import getopt
import os
import socket
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NoReturn

from cluster.address import WILDCARDS, format_address
from node.http_client.advice import advice_for
from node.inputs.names import plain
from node.process.terminal import EXIT_REFUSED, EXIT_UNREACHABLE, EXIT_USAGE, end
from node.settings.sources import ConfigError, gather, read_setting
from node.settings.table import SETTINGS

# For the connect, and then for each read.
RESPONSE_S_MAX = 5.0


def run_health(arguments: Sequence[str]) -> None:
    """Run the check and exit. Return only for `--help` or bad arguments, which click then handles."""
    valued = [f"{s.name}=" for s in SETTINGS if s.flag and s.metavar]
    switches = [f"{no}{s.name}" for s in SETTINGS if not s.metavar for no in ("", "no-")]
    try:
        options, rest = getopt.getopt(
            list(arguments), "", ["ready", "config=", "no-multicast", *valued, *switches]
        )
    except getopt.GetoptError:
        return
    if not rest:
        flags = {name[2:].replace("-", "_"): [value] for name, value in options}
        file = Path(flags["config"][0]) if "config" in flags else None
        check_health(flags, file, ready="ready" in flags)


def check_health(flags: Mapping[str, Sequence[str]], file: Path | None, *, ready: bool) -> NoReturn:
    """Print the response of `/healthz` or `/readyz`, and exit. Only the HTTP listener's settings are read."""
    try:
        gathered = gather(flags, os.environ, file)
        host, port = read_setting(gathered, "http")
        encrypted = read_setting(gathered, "http_cert") is not None
    except ConfigError as error:
        end(str(error), EXIT_USAGE)
    if port == 0:
        end("--http: port 0 means any free port; give the node and this command the same port", EXIT_USAGE)
    host = WILDCARDS.get(host) or host
    try:
        response = _get("/readyz" if ready else "/healthz", host, port, encrypted=encrypted)
    except OSError as error:
        why = error.strerror or error
        # An orchestrator starts the node, so nobody is to start another by hand.
        advice = "" if isinstance(error, ConnectionRefusedError) else advice_for(error)
        end(f"no node answers at {format_address(host, port)} ({why}){advice}", EXIT_UNREACHABLE)
    head, _, body = response.partition("\r\n\r\n")
    if head.split(" ")[1:2] != ["200"]:
        end(f"{format_address(host, port)} answers: {body.strip() or head or 'nothing'}", EXIT_REFUSED)
    print(*map(plain, body.splitlines()), sep="\n")
    sys.exit(0)


def _get(path: str, host: str, port: int, *, encrypted: bool) -> str:
    request = f"GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n"
    connection = socket.create_connection((host, port), RESPONSE_S_MAX)
    with _encrypt(connection) if encrypted else connection as connection:
        connection.sendall(request.encode())
        return b"".join(iter(lambda: connection.recv(4096), b"")).decode("latin-1")


def _encrypt(connection: socket.socket) -> socket.socket:
    import ssl

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # The certificate is for the host name that clients use, not for the local address.
    context.check_hostname = False
    # The check sends no secret, and an expired certificate is no reason to restart a node.
    # The health checks of Kubernetes do not verify certificates either.
    context.verify_mode = ssl.CERT_NONE
    return context.wrap_socket(connection)
