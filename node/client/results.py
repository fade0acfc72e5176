"""What the client returns for a change, and for a series."""

import msgspec

from node.client.progress import ReceivedRecord
from node.reach import Reach


class Receipt(msgspec.Struct, frozen=True):
    """A node's response to a post or a retraction. Times are in Unix milliseconds.

    Attributes:
        result: `stored`, or `exists` if the node already had the same record, or `retracted`.
        expires_at: when the record expires. After `retract`, when the id can be used again.
        digest: hash of the record, as hex digits.
        size: number of bytes in the text of the record, as UTF-8.
        reach: how many nodes hold the record. After `retract`, how many have deleted its text. None if the
            client did not pass `wait`.
        held: after `retract`, whether the node knew the id. If not, check the id for a typing error.
    """

    id: str
    result: str
    time_stamp: int
    expires_at: int
    digest: str
    size: int = 0
    reach: Reach | None = None
    held: bool | None = None


class Plan(msgspec.Struct, frozen=True, omit_defaults=True):
    """A message that waits for its time. Times are in Unix milliseconds.

    Attributes:
        id: the id that the message will have.
        planned: when the plan was posted.
        expects: whether it is the alarm of `expect`.
        name: the series, by which to replace or cancel it. Empty in a `Series`.
        warning: why the plan could be lost; empty if a peer or a disk has it.
    """

    id: str
    due_at: int
    planned: int
    raw: str
    attributes: dict[str, str] = {}
    expects: bool = False
    name: str = ""
    warning: str = ""


class Series(msgspec.Struct, frozen=True):
    """The state of a name.

    Attributes:
        count: how many values it has.
        plan: the message or alarm that waits.
        late_since: when the missing report was due, in Unix milliseconds; None if none is missing.
    """

    name: str
    count: int
    newest: ReceivedRecord | None = None
    plan: Plan | None = None
    late_since: int | None = None
