"""What the planner returns for a request that it has carried out."""

from typing import Literal, NamedTuple

from node.apps.alerts.plans.plan import StoredPlan
from validator import Record, Verdict


class Scheduled(NamedTuple):
    """A stored plan. Acknowledge it to the client only when all `records` are safe.

    The last record holds the plan, or its message if that is sent already. Before it comes the text `back` or
    `failure`, if one was posted. For a repeated failure, that text is the only record.

    `failure_refused` says why the store has not taken the failure. The check has noted it all the same, but
    the client must learn that nobody was told.
    """

    plan: StoredPlan
    records: tuple[Record, ...]
    failure_refused: Verdict | None = None
    warning: str = ""


class Defined(NamedTuple):
    """A definition without a report. Acknowledge it only when the entries of `keys` are saved."""

    result: Literal["created", "changed", "unchanged"]
    keys: list[str]
    alarm_id: str
    warning: str
