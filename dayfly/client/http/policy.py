"""What follows a failed request: raise the error, ask the next node, or wait and begin again.

`decide` is the one rule for the client, its watches and transfers, the commands and the bridges. They differ
only in their `Patience`, and in how long they wait.
"""

from collections.abc import Iterable, Mapping
from enum import Enum, IntEnum, auto

from dayfly.client.request import PAUSE_S, CertificateChanged
from node.http_client.errors import CATCHING_UP, UNREADABLE, NodeRefused, NodeUnreachable

RequestError = NodeRefused | NodeUnreachable

# With several nodes, each round waits this much longer in line than the round before.
_LINE_STEP_S = 4.0


class Step(Enum):
    RAISE = auto()
    NEXT = auto()
    WAIT = auto()


class Patience(IntEnum):
    """What a caller waits for when no node serves it. Each level includes those before it."""

    STARTUP = auto()  # a node that still copies the records of its peers, or is too busy for a read
    RATE_LIMIT = auto()
    OUTAGE = auto()  # a node that restarts, is overloaded or cannot be reached
    ENDLESS = auto()  # trouble that may need a person, such as a full disk


def decide(
    error: RequestError,
    patience: Patience,
    *,
    has_next: bool,
    may_repeat: bool = True,
    is_file: bool = False,
    is_read: bool = False,
    has_waited: bool = False,
) -> Step:
    """Return what to do after a node has failed with `error`.

    Args:
        has_next: whether another node can be asked now.
        may_repeat: False if the request was sent, and would take effect twice if it were sent again.
        is_file: whether the request belongs to an upload or a download.
        is_read: whether it is a GET.
        has_waited: whether the caller has already waited for this request.
    """
    may_have_run = isinstance(error, NodeUnreachable) or error.is_uncertain
    if may_have_run and not may_repeat:
        return Step.RAISE
    if has_next and _concerns_one_node(error, is_file):
        return Step.NEXT
    needed = Patience.STARTUP if is_read and is_busy(error) else _patience_needed(error, is_file)
    if needed is not None and patience >= needed:
        return Step.WAIT
    # A node that starts has its port a moment before the file with its new token. Only the wait for an
    # outage has a time limit, which a token that is really wrong needs.
    is_login_refused = isinstance(error, NodeRefused) and error.status in (401, 403)
    if is_login_refused and has_waited and patience is Patience.OUTAGE:
        return Step.WAIT
    return Step.RAISE


def pause_s(errors: Iterable[RequestError], usual_s: float = PAUSE_S) -> float:
    """Return the time until one of the nodes that failed with `errors` may be asked again."""
    asked = [error.pause_s if isinstance(error, NodeRefused) else 0.0 for error in errors]
    return min(each or usual_s for each in asked)


def place_in_line(errors: Mapping[str, RequestError], failed_rounds: int, left_s: float) -> dict[str, float]:
    """Return at which node the next round waits in line, and for how long. `errors` are the last, by node.

    A crowded node gives each free slot to a request in its line, so a client that only retries gets none.
    Another node may have room sooner. So with several, the crowded ones take turns, in short waits at first.
    Each wait leaves time to ask the other nodes again.
    """
    crowded = sorted(node for node, error in errors.items() if is_busy(error) or _is_too_many(error))
    if failed_rounds < 2 or not crowded:
        return {}
    wait_s = left_s if len(errors) == 1 else min(left_s / 2, _LINE_STEP_S * (failed_rounds - 1))
    return {crowded[failed_rounds % len(crowded)]: wait_s}


def _is_too_many(error: RequestError) -> bool:
    return isinstance(error, NodeRefused) and error.status == 429


def is_busy(error: RequestError) -> bool:
    """Return whether the node has no room for the request at the moment, as beside many slow readers."""
    return isinstance(error, NodeRefused) and error.code == "busy"


def is_node_unwell(refused: NodeRefused) -> bool:
    """Return whether a refusal is a reason to send later requests to another node."""
    codes = (CATCHING_UP, UNREADABLE, "wrong-clock", "busy", "not-durable", "store-full")
    return refused.code in (*codes, "bad-host", "lan-only") or refused.is_uncertain


def _concerns_one_node(error: RequestError, is_file: bool) -> bool:
    if isinstance(error, NodeUnreachable):
        return True
    # Another node may have the file, or higher limits.
    if is_file and (error.status in (404, 413, 503) or error.code == "upload-offset"):
        return True
    return error.is_local_trouble or error.is_uncertain or error.status in (408, 429)


def _patience_needed(error: RequestError, is_file: bool) -> Patience | None:
    """Return the least patience that waits for the end of `error`, or None if waiting cannot help."""
    if isinstance(error, CertificateChanged):
        return None
    if isinstance(error, NodeUnreachable):
        return Patience.OUTAGE
    if error.code == CATCHING_UP:
        return Patience.STARTUP
    if error.status == 429:
        return Patience.RATE_LIMIT
    if is_file and error.status == 507:  # Each attempt would send the whole file to a full disk again.
        return Patience.ENDLESS
    if error.subcode == "counted":  # The report has had its effect, and only its saving waits for the disk.
        return Patience.ENDLESS
    passing_codes = ("busy", "wrong-clock", "no-source", "upload-offset")
    if error.is_uncertain or error.status == 408 or error.code in passing_codes:
        return Patience.OUTAGE
    if error.status >= 500:
        return Patience.ENDLESS
    return None
