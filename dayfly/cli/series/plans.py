"""How commands read a due time and show plans and checks."""

from collections.abc import Sequence
from datetime import datetime

import click
import msgspec

from dayfly.cli.options import wants_json
from dayfly.cli.table import print_table, wrapped
from dayfly.client import Pause, Plan, Series
from dayfly.client.series import has_failed
from node.inputs.duration import DAY_S, ago_text, duration_s, time_span
from node.process.terminal import shown_json, tell
from node.schema.schedule_words import schedule_text
from validator.series import FAILED_TAG, tags_in


def delay_option(_ctx: click.Context, _param: click.Parameter, value: str | None) -> str | None:
    """Click callback: reject what is no duration. The node checks the limits, which depend on its `--ttl`."""
    try:
        if value is not None:
            duration_s(value, float("inf"))
    except ValueError as error:
        raise click.BadParameter(str(error)) from None
    return value and value.strip()


def moment(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms / 1000).astimezone().strftime("%a %d %b %H:%M:%S %Z")


def when_due(plan: Plan) -> str:
    """Return the words that confirm a report or a scheduled message."""
    text = f"due {moment(plan.due_at)}, in {time_span(plan.due_at - plan.planned)}"
    if plan.expects and FAILED_TAG in tags_in(plan.attributes):
        text = f"reported a failure; next report {text}"
    elif plan.expects:
        text = f"reported; next report {text}"
    if plan.check and plan.check.paused_until:
        text += f"; paused until {moment(plan.check.paused_until)}"
    return text


def print_plan(plan: Plan, as_json: bool) -> None:
    if wants_json(as_json):
        click.echo(shown_json(msgspec.json.encode(plan)))
    else:
        click.echo(wrapped(f"{plan.name}  {when_due(plan)}"))
    if plan.warning:
        tell(plan.warning)


def print_waiting(rows: Sequence[Series], pauses: Sequence[Pause], now_ms: int) -> None:
    print_table(
        ["name", "state", "when", "last", "schedule or text"],
        [[row.name, *_cells(row, now_ms)] for row in rows],
        spare=(),
        cut=True,
        empty="nothing is waiting",
    )
    names = {row.name for row in rows if row.check}
    for pause in pauses:
        if pause.everything or pause.name not in names:
            left = time_span(pause.until - now_ms)
            click.echo(wrapped(f"{pause.name} is paused for {left}, until {moment(pause.until)}"))


def _cells(row: Series, now_ms: int) -> tuple[str, str, str, str]:
    """Return the columns of `print_waiting` after the name."""
    check = row.check
    if check is None:
        state, when, text = _plan_cells(row, now_ms)
        return state, when, "", text
    when = f"due in {time_span(check.due_at - now_ms)}"
    if check.paused_until:
        form = "%a %H:%M" if check.paused_until - now_ms < 6 * DAY_S * 1000 else "%d %b"
        when = f"until {datetime.fromtimestamp(check.paused_until / 1000).strftime(form)}"
    elif check.state == "late":
        when = f"for {time_span(now_ms - check.due_at)}"
    text = schedule_text(check)
    if check.values:
        text += ", values"
    if check.fault:
        text = check.fault
    elif check.state == "failed" and row.newest and FAILED_TAG in tags_in(row.newest.attributes):
        text += "; " + row.newest.raw.partition("\n")[0].removeprefix(f"{row.name} failed: ")
    last = ago_text(check.last_report, now_ms) if check.results else "never"
    return check.state, when, last, text


def _plan_cells(row: Series, now_ms: int) -> tuple[str, str, str]:
    """Return the state, time and text of a scheduled message, or of an alarm without a definition."""
    if row.plan is None or row.late_since is not None:
        message = row.plan or row.newest
        return "late", f"for {time_span(now_ms - (row.late_since or now_ms))}", message.raw if message else ""
    due = f"due in {time_span(row.plan.due_at - now_ms)}"
    if has_failed(row):
        return "failed", due, (row.newest or row.plan).raw.partition("\n")[0]
    return "up" if row.plan.expects else "planned", due, row.plan.raw
