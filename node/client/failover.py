"""One request, to the first of several nodes that answers. `Client.ask` documents the rules."""

import time
from collections.abc import Generator, Mapping, Sequence
from contextlib import closing, contextmanager

from node.client.request import (
    CATCHING_UP,
    PAUSE_S,
    NodeAddress,
    NodeRefused,
    NodeResponse,
    NodeUnreachable,
    connect,
    reconnect_as_local,
    send,
)


@contextmanager
def ask_any(
    addresses: Sequence[NodeAddress],
    timeout_s: float,
    method: str,
    path: str,
    body: bytes | None,
    headers: Mapping[str, str],
    repeatable: bool,
) -> Generator[NodeResponse]:
    deadline_s = time.monotonic() + timeout_s
    while True:
        errors: list[str] = []
        catching_up: NodeRefused | None = None
        for address in addresses:
            sent = False
            with closing(address.connection(timeout_s)) as connection:
                try:
                    connect(address, connection)
                    sent = True
                    try:
                        response = send(address, connection, method, path, body, headers)
                    except NodeRefused as refused:
                        if refused.code != "local-only" or not reconnect_as_local(connection):
                            raise
                        response = send(address, connection, method, path, body, headers)
                except NodeRefused as refused:
                    if refused.code != CATCHING_UP:
                        raise
                    catching_up = refused
                except NodeUnreachable as error:
                    # The node may have stored the record, so do not send it to the next one.
                    if sent and method == "POST" and not repeatable:
                        raise
                    errors.append(str(error))
                else:
                    yield NodeResponse(address, response)
                    return
        if catching_up is None:
            raise NodeUnreachable("; ".join(errors))
        if time.monotonic() + PAUSE_S >= deadline_s:
            raise catching_up
        time.sleep(PAUSE_S)
