"""Send the report of a job until a node takes it, so that it outlives a restart of the node."""

import time
from collections.abc import Callable

from dayfly.client.http.policy import Patience, RequestError
from dayfly.client.transport import keep_trying

RETRY_S = 30.0
_PAUSE_S = 0.5


def with_retries[Answer](send: Callable[[], Answer], tell: Callable[[str], None]) -> Answer:
    """Return what `send` returns, or raise its last error. `send` must be safe to repeat."""
    first_error_s: float | None = None

    def on_wait(error: RequestError) -> None:
        nonlocal first_error_s
        if first_error_s is None:
            first_error_s = time.monotonic()
            tell(f"no node has taken the report; trying again for {RETRY_S:g} s")

    answer = keep_trying(
        send, Patience.OUTAGE, limit_s=RETRY_S, pauses_s=(_PAUSE_S, _PAUSE_S), on_wait=on_wait
    )
    if first_error_s is not None:
        tell(f"a node has taken the report after {time.monotonic() - first_error_s:.0f} s")
    return answer
