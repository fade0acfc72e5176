"""One request, to the first of several nodes that answers. `Client.ask` documents the rules."""

import time
from collections.abc import Generator, Mapping, Sequence
from contextlib import closing, contextmanager

from node.client.request import PAUSE_S, NodeAddress, NodeResponse, connect, reconnect_as_local, send
from node.http_client.errors import CATCHING_UP, NodeRefused, NodeUnreachable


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
    # A node may store the record of a request that fails. Without an id, the next would store it again.
    may_repeat = repeatable or method != "POST"
    while True:
        errors: list[str] = []
        refusals: list[tuple[str, NodeRefused]] = []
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
                    if not (refused.is_local_trouble or (refused.is_uncertain and may_repeat)):
                        raise
                    refusals.append((address.node, refused))
                except NodeUnreachable as error:
                    if sent and not may_repeat:
                        raise
                    errors.append(str(error))
                else:
                    yield NodeResponse(address, response)
                    return
        if not refusals:
            raise NodeUnreachable("; ".join(errors))
        is_worth_waiting = any(refused.code == CATCHING_UP for _, refused in refusals)
        if not is_worth_waiting or time.monotonic() + PAUSE_S >= deadline_s:
            raise _combined(refusals, errors)
        time.sleep(PAUSE_S)


def _combined(refusals: list[tuple[str, NodeRefused]], errors: list[str]) -> NodeRefused:
    """Return one refusal with the reasons of all nodes. That a node may hold the record matters most."""
    (_, chosen), *others = sorted(refusals, key=lambda each: not each[1].is_uncertain)
    chosen.args = ("; ".join([str(chosen), *(f"{node} {refused}" for node, refused in others), *errors]),)
    return chosen
