"""How commands read a due time and show plans."""

from collections.abc import Sequence
from datetime import datetime

import click
import msgspec

from dayfly.cli.options import wants_json
from dayfly.cli.table import print_table, time_span
from node.client import Plan, Series
from node.client.series import has_failed
from node.inputs.duration import duration_s
from node.inputs.names import plain
from node.terminal import shown_json, tell


def delay_option(_ctx: click.Context, _param: click.Parameter, value: str | None) -> str | None:
    """Click callback. The limits are the node's, which depend on its `--ttl`."""
    try:
        if value is not None:
            duration_s(value, float("inf"))
    except ValueError as error:
        raise click.BadParameter(str(error)) from None
    return value and value.strip()


def print_plan(plan: Plan, as_json: bool) -> None:
    if wants_json(as_json):
        click.echo(shown_json(msgspec.json.encode(plan)))
    else:
        due = datetime.fromtimestamp(plan.due_at / 1000).astimezone().strftime("%a %d %b %H:%M:%S %Z")
        what = "reported; next report due" if plan.expects else "due"
        click.echo(f"{plain(plan.name)}  {what} {due}, in {time_span(plan.due_at - plan.planned)}")
    if plan.warning:
        tell(plan.warning)


def print_waiting(rows: Sequence[Series], now_ms: int) -> None:
    print_table(
        ["name", "state", "when", "text"],
        [[row.name, *_state(row, now_ms)] for row in rows],
        spare=(),
        cut=True,
        empty="nothing is waiting",
    )


def _state(row: Series, now_ms: int) -> tuple[str, str, str]:
    if row.plan is None or row.late_since is not None:
        message = row.plan or row.newest
        return "late", f"for {time_span(now_ms - (row.late_since or now_ms))}", message.raw if message else ""
    due = f"due in {time_span(row.plan.due_at - now_ms)}"
    if has_failed(row):
        return "failed", due, (row.newest or row.plan).raw.partition("\n")[0]
    return "fine" if row.plan.expects else "planned", due, row.plan.raw
