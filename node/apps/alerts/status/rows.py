"""The rows of the status. No I/O and no clock."""

from collections.abc import Iterable
from itertools import groupby
from typing import Final

from msgspec.structs import asdict

from node.apps.alerts.checks import state as check_state
from node.apps.alerts.checks.history import History, StoredRun
from node.inputs.names import join_names
from node.schema.results import CheckResult
from node.schema.schedule_words import schedule_text
from node.schema.status import CheckStatus, DestinationStatus, LatePeriod, MachineStatus

TEXT_CHARS_MAX: Final = 200
_NAMED_MAX: Final = 3

_ORDER: Final = {"failed": 0, "down": 0, "failing": 0, "late": 1}


def bad_first[Row: (CheckStatus, MachineStatus, DestinationStatus)](rows: Iterable[Row]) -> list[Row]:
    return sorted(rows, key=lambda row: (_ORDER.get(row.state, 2), row.name))


def check_row(status: check_state.KnownCheck, failure: str, history: History) -> CheckStatus:
    """Return a check's row. `failure` is the text of its last failure, if that is known."""
    if failure.startswith(f"{status.name} failed\n"):
        # A ping to `/fail` names no reason. It sends the job's log, which usually ends with the reason.
        failure = failure.rstrip().rpartition("\n")[2]
    late_periods = [LatePeriod(period.since, period.until) for period in history.late]
    if status.open_alert == "late":
        late_periods.append(LatePeriod(status.report.due_at, None))
    last_runs = _taking_turns(history)
    if status.state == "late":
        text = status.check.raw
    elif status.state == "failed":
        text = status.fault or failure
    elif status.state == "up":
        text = "; ".join(filter(None, (_note(status), _turns_note(last_runs))))
    else:
        text = ""
    return CheckStatus(
        name=status.name,
        state=status.state,
        last_report=status.report.planned,
        due_at=status.report.due_at,
        **asdict(status.check.schedule),
        results=[CheckResult(*result) for result in status.report.results],
        paused_until=status.paused_until or None,
        fault=status.fault,
        **status.check.options._asdict(),
        failures_in_a_row=status.streak.length,
        schedule=schedule_text(status.check.schedule),
        text=text.lstrip()[:TEXT_CHARS_MAX].partition("\n")[0].rstrip(),
        late_periods=late_periods,
        shared_by=list(last_runs),
    )


def _taking_turns(history: History) -> dict[str, StoredRun]:
    """Return the last run of each sender, if some sender has returned after another one.

    A job that has moved to another host, or whose container has a new name each time, takes no turns.
    """
    if len(history.senders) < 2:
        return {}
    senders = history.sender_by_run()
    runs = [run for run in history.runs if run in senders]
    last_runs = {senders[run]: run for run in runs}
    turns = list(groupby(senders[run] for run in runs))
    if len(turns) == len(last_runs):
        return {}
    return {sender: last_runs[sender] for sender in sorted(last_runs)}


def _turns_note(last_runs: dict[str, StoredRun]) -> str:
    if not last_runs:
        return ""
    note = f"{join_names(list(last_runs), _NAMED_MAX)} take turns"
    failed = [sender for sender, run in last_runs.items() if run.has_failed]
    if failed:
        return f"{join_names(failed, _NAMED_MAX)} failed last time; {note}"
    return note


def _note(status: check_state.KnownCheck) -> str:
    """Return what is to be said of a check that is up."""
    length = status.streak.length
    if not status.report.results:
        return "has not run yet"
    if not length:
        return ""
    if length < status.check.failures:
        return f"failed {length} of {status.check.failures} times"
    return "failed once" if length == 1 else f"failed {length} times in a row"


def machine_row(
    name: str, since: int | None, paused_until: int, *, reached: bool, watched: bool, own: bool = False
) -> MachineStatus:
    """Return a machine's row. A watched machine is down as soon as it is missed.

    Its grace time delays only the notice. So the state needs no observer, and is the same on a node that has
    just started or is not watched itself.
    """
    if paused_until:
        state = "paused"
    elif reached:
        state = "up"
    elif watched:
        state = "down"
    else:
        state = "away"
    return MachineStatus(name, state, since, watched, own, paused_until or None)
