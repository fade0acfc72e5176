"""One check with its history. No I/O and no clock."""

from typing import Final

from msgspec.structs import asdict

from node.checks import history
from node.checks.checks import Checks
from node.checks.state import Status
from node.inputs.run import failure_heading, without_heading
from node.schema.results import Run
from node.schema.status import CheckDetail
from node.series.values import Values
from node.status.rows import check_row
from validator import Record
from validator.series import FAILED_TAG, MISSING_TAG, REMINDER_TAG, is_planned, rank_of, tags_in

# A failure is looked for among so many of the name's newest values.
_VALUES_MAX: Final = 100


def check_detail(status: Status, checks: Checks, values: Values) -> CheckDetail:
    known = checks.reports.history(status.name)
    # A legacy plan has only its own result.
    runs = [_run(each) for each in known.runs] or [Run(*result) for result in status.report.results]
    output, output_at, output_id = "", None, ""
    kept = checks.outputs.get(status.name)
    if kept is not None:
        output, output_at, output_id = kept.text, kept.at, kept.id
    else:
        posted = next(filter(_is_failure, values.history(status.name, count_max=_VALUES_MAX)), None)
        if posted is not None:
            output, output_id = without_heading(status.name, posted.raw), posted.id
            output_at = rank_of(posted)[0] if is_planned(posted) else posted.time_stamp + 1
    row = check_row(status, failure_text(status, checks, values))
    return CheckDetail(
        **asdict(row),
        runs=runs,
        last_success=None if known.success is None else _run(known.success),
        last_failure=None if known.failure is None else _run(known.failure),
        failed_since=known.failed_since or None,
        output=output,
        output_at=output_at,
        output_id=output_id,
        raw=status.check.raw,
        attributes=status.check.attributes,
        back=status.check.back,
    )


def failure_text(status: Status, checks: Checks, values: Values) -> str:
    """Return the text that says why a check is failed, if that is known. The store is not asked."""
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


def _run(run: history.Run) -> Run:
    if not run.has_failed:
        return Run(run.at, "ok", run_time_ms=run.took)
    if isinstance(run.exit, int):
        return Run(run.at, "failed", exit_code=run.exit, run_time_ms=run.took)
    return Run(run.at, "failed", signal=run.exit, run_time_ms=run.took)
