"""One check with its history. No I/O and no clock."""

from typing import Final

from msgspec.structs import asdict, replace

from node.apps.alerts.checks import history
from node.apps.alerts.checks.checks import Checks
from node.apps.alerts.checks.state import KnownCheck
from node.apps.alerts.status.rows import check_row
from node.apps.values.values import Values
from node.inputs.run import failure_heading, host_and_token, without_heading
from node.schema.results import Run
from node.schema.status import CheckDetail, OpenRun
from validator import Record
from validator.series import FAILED_TAG, MISSING_TAG, REMINDER_TAG, is_planned, rank_of, tags_in

# A failure is looked for among so many of the name's newest values.
_VALUES_MAX: Final = 100


def check_detail(status: KnownCheck, checks: Checks, values: Values, wall_ms: int) -> CheckDetail:
    known = checks.reports.history(status.name)
    senders = known.sender_by_run()
    # An undefined check has only its own result.
    runs = [_run(each, senders) for each in known.runs] or [Run(*result) for result in status.report.results]
    output, output_at, output_id = "", None, ""
    kept = checks.outputs.get(status.name)
    if kept is not None:
        output, output_at, output_id = kept.text, kept.at, kept.id
    else:
        posted = next(filter(_is_failure, values.notices(status.name, _VALUES_MAX)), None)
        if posted is not None:
            output, output_id = without_heading(status.name, posted.raw), posted.id
            output_at = rank_of(posted)[0] if is_planned(posted) else posted.time_stamp + 1
    row = check_row(status, failure_text(status, checks, values), known)
    starts = checks.starts.open(status.name, wall_ms)
    return CheckDetail(
        **asdict(row),
        runs=runs,
        last_success=None if known.success is None else _run(known.success, senders),
        last_failure=None if known.failure is None else _run(known.failure, senders),
        failed_since=known.failed_since or None,
        output=output,
        output_at=output_at,
        output_id=output_id,
        raw=status.check.raw,
        attributes=status.check.attributes,
        back=status.check.back,
        open_runs=[OpenRun(start.at, *host_and_token(start.sender)) for start in starts],
    )


def failure_text(status: KnownCheck, checks: Checks, values: Values) -> str:
    """Return the text that says why a check is failed, if that is known."""
    last = values.last_indexed(status.name)
    if last is not None and _is_failure(last) and rank_of(last)[0] >= status.report.planned - 1:
        return last.raw
    heading = failure_heading(status.name, status.streak.exit)
    kept = checks.outputs.get(status.name)
    if kept is not None:
        return f"{heading}\n{kept.text}"
    return heading if status.streak.exit else ""


def _is_failure(record: Record) -> bool:
    tags = tags_in(record.attributes)
    return FAILED_TAG in tags and MISSING_TAG not in tags and REMINDER_TAG not in tags


def _run(run: history.StoredRun, senders: dict[history.StoredRun, str]) -> Run:
    host, token = host_and_token(senders.get(run, ""))
    shown = Run(run.at, "ok", run_time_ms=run.took, host=host, token=token)
    if not run.has_failed:
        return shown
    if isinstance(run.exit, int):
        return replace(shown, result="failed", exit_code=run.exit)
    return replace(shown, result="failed", signal=run.exit)
