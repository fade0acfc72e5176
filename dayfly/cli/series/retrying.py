"""Send the report of a job until a node takes it, so that it outlives a restart of the node."""

import time
from collections.abc import Callable
from typing import TypeVar

from node.client import NodeRefused, NodeUnreachable
from node.client.request import CertificateChanged
from node.http_client.errors import CATCHING_UP

RETRY_S = 30.0
_PAUSE_S = 0.5

_Answer = TypeVar("_Answer")


def with_retries(send: Callable[[], _Answer], tell: Callable[[str], None]) -> _Answer:
    """Return what `send` returns, or raise its last error. `send` must be safe to repeat."""
    first_error_s: float | None = None
    while True:
        try:
            answer = send()
        except (NodeRefused, NodeUnreachable) as error:
            if not _may_pass(error, is_retry=first_error_s is not None):
                raise
            if first_error_s is None:
                first_error_s = time.monotonic()
                tell(f"no node has taken the report; trying again for {RETRY_S:g} s")
            if time.monotonic() - first_error_s >= RETRY_S:
                raise
            time.sleep(_PAUSE_S)
        else:
            if first_error_s is not None:
                tell(f"a node has taken the report after {time.monotonic() - first_error_s:.0f} s")
            return answer


def _may_pass(error: NodeRefused | NodeUnreachable, is_retry: bool) -> bool:
    """Return whether a node that stops, starts or wakes can cause the error."""
    if isinstance(error, CertificateChanged):
        return False
    if isinstance(error, NodeUnreachable):
        return True
    # A node that starts has its port a moment before the file with its new token.
    if error.status in (401, 403):
        return is_retry
    return error.is_uncertain or error.code in (CATCHING_UP, "wrong-clock", "busy", "too-many")
