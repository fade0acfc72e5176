"""How `dayfly status NAME` shows one check."""

import shutil
from datetime import datetime

import click
from msgspec.structs import replace

from dayfly.cli.series.as_commands import define_line
from dayfly.cli.table import fitted, lines_by_row
from node.inputs.duration import DAY_S, ago_text, duration_text, time_span
from node.inputs.run import RUNS_MAX, sender_of
from node.schema.results import Run
from node.schema.status import CheckDetail, CheckStatus, LatePeriod, OpenRun

_LABEL_WIDTH = len("last success  ")
# Beyond this distance, a date needs its year.
_HALF_A_YEAR_MS = 180 * DAY_S * 1000


def is_fine(check: CheckStatus) -> bool:
    return check.state in ("up", "paused")


def print_check(check: CheckDetail, now_ms: int) -> None:
    click.secho(fitted(_headline(check, now_ms)), bold=True, fg=None if is_fine(check) else "red")
    click.echo()
    for label, text in [*_facts(check, now_ms).items(), *_open_runs(check, now_ms)]:
        click.echo(fitted(text, head=label.ljust(_LABEL_WIDTH), indent=" " * _LABEL_WIDTH))
    _print_output(check, now_ms)
    if check.runs:
        click.echo()
        _print_runs(check, now_ms)


def _print_runs(check: CheckDetail, now_ms: int) -> None:
    """Print the runs and the late periods between them, newest first."""
    has_senders = any(run.host or run.token for run in check.runs)
    header = ["run ended", "took", "result"]
    rows = []
    for run in check.runs:
        row = [_date(run.time_stamp, now_ms), _took(run.run_time_ms), _outcome(run)]
        if has_senders:
            row.insert(1, sender_of(run.host, run.token) or "-")
        rows.append(row)
    if has_senders:
        header.insert(1, "from")
    head, *laid_out = lines_by_row(header, rows, shutil.get_terminal_size().columns, (), False)
    events = [(run.time_stamp, "\n".join(lines)) for run, lines in zip(check.runs, laid_out, strict=True)]
    events += [(period.since, fitted(_late_text(period, now_ms))) for period in check.late_periods]
    click.secho("\n".join(head), bold=True)
    for _, text in sorted(events, reverse=True):
        click.echo(text)


def _late_text(period: LatePeriod, now_ms: int) -> str:
    since = _date(period.since, now_ms)
    if period.until is None:
        return f"late since {since}"
    return f"late from {since} to {_date(period.until, now_ms)} ({time_span(period.until - period.since)})"


def _headline(check: CheckDetail, now_ms: int) -> str:
    """Return the state, and why the check is in it."""
    why = check.text.removeprefix(f"{check.name} ")
    if check.state == "paused":
        line = f"{check.name} is paused until {_moment(check.paused_until or now_ms, now_ms)}"
    elif check.state == "late":
        line = f"{check.name} is late by {time_span(now_ms - check.due_at)}"
    elif check.state == "failed":
        line = f"{check.name} has failed"
        if check.failures_in_a_row >= RUNS_MAX:
            line += f" at least {RUNS_MAX} times in a row"
        elif check.failures_in_a_row > 1:
            line += f" {check.failures_in_a_row} times in a row"
        why = why.removeprefix("failed").removeprefix(": ")
    else:
        line = f"{check.name} is up"
    return f"{line}: {why}" if why else line


def _facts(check: CheckDetail, now_ms: int) -> dict[str, str]:
    facts = {"schedule": check.schedule}
    if check.values:
        facts["schedule"] += "; each value is a report"
    if check.failures > 1:
        facts["schedule"] += f"; rings after {check.failures} failures in a row"
    facts["due" if check.due_at > now_ms else "was due"] = _moment(check.due_at, now_ms)
    if not check.runs:
        facts["last run"] = f"has not run yet; watched since {_moment(check.last_report, now_ms)}"
        return facts
    facts["last success"] = _run_text(check.last_success, now_ms)
    facts["last failure"] = _run_text(check.last_failure, now_ms)
    if check.shared_by:
        facts["shared by"] = (
            f"{', '.join(check.shared_by)}. A success of one hides a failure or the silence of another."
            " To watch each, give each a name of its own."
        )
    return facts


def _open_runs(check: CheckDetail, now_ms: int) -> list[tuple[str, str]]:
    return [
        ("started", f"{_moment(run.started, now_ms)}{_where(run)}, and has not ended")
        for run in check.open_runs
    ]


def _where(run: Run | OpenRun) -> str:
    if run.host:
        return f" on {run.host}"
    return f" with token {run.token}" if run.token else ""


def _print_output(check: CheckDetail, now_ms: int) -> None:
    if check.output:
        click.echo()
        click.secho(f"output of the failure of {_date(check.output_at or now_ms, now_ms)}", bold=True)
        for line in check.output.expandtabs().splitlines():
            click.echo(fitted(line, head="  ", indent="    "))
    elif check.last_failure and not check.keep_output:
        click.echo()
        click.echo(fitted("The failure's output is not kept. To keep the next one, type:"))
        click.echo(f"  {define_line(replace(check, keep_output=True))}")
        click.echo(fitted("If the job's own line has --within or --cron, add --keep-output there instead."))


def _run_text(run: Run | None, now_ms: int) -> str:
    if run is None:
        return "none"
    parts = [_moment(run.time_stamp, now_ms) + _where(run)]
    if run.run_time_ms is not None:
        parts.append(f"took {_took(run.run_time_ms)}")
    if _cause(run):
        parts.append(_cause(run))
    return ", ".join(parts)


def _outcome(run: Run) -> str:
    return f"{run.result}: {_cause(run)}" if _cause(run) else run.result


def _cause(run: Run) -> str:
    if run.signal:
        return f"signal {run.signal}"
    return "" if run.exit_code is None else f"exit code {run.exit_code}"


def _took(ms: int | None) -> str:
    if ms is None:
        return "-"
    if ms < 1000:
        return f"{ms}ms"
    return f"{ms / 1000:.1f}s" if ms < 60_000 else duration_text(ms)


def _date(time_ms: int, now_ms: int) -> str:
    form = "%a %d %b %H:%M:%S" if abs(time_ms - now_ms) < _HALF_A_YEAR_MS else "%a %d %b %Y %H:%M"
    return datetime.fromtimestamp(time_ms / 1000).strftime(form)


def _moment(time_ms: int, now_ms: int) -> str:
    if time_ms > now_ms:
        return f"{_date(time_ms, now_ms)} (in {time_span(time_ms - now_ms)})"
    return f"{_date(time_ms, now_ms)} ({ago_text(time_ms, now_ms)})"
