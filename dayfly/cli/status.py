"""`dayfly status`."""

import shutil
import sys
from collections.abc import Sequence

import click
import msgspec

from dayfly.cli.clock import now_ms
from dayfly.cli.options import json_option, node_options, text_to_send, wants_json
from dayfly.cli.series.as_commands import define_line
from dayfly.cli.series.detail import is_fine, print_check
from dayfly.cli.table import fitted, noted_table_lines
from dayfly.client import (
    BadOption,
    CheckStatus,
    Client,
    DestinationStatus,
    MachineStatus,
    NodeRefused,
    Status,
)
from dayfly.client.checks import CheckRequests
from node.apps.alerts.status.summary import Condition, summarize
from node.inputs.duration import ago_text, time_span
from node.process.terminal import EXIT_REFUSED, end, shown_json, tell
from node.schema.status import CheckDetail

# A narrower terminal gets the schedules without their zone and grace, which `status NAME` has.
_WHOLE_SCHEDULE_COLUMNS = 120


@click.command()
@click.argument("name", required=False, callback=text_to_send, metavar="[NAME | PREFIX/]")
@click.option("--as-commands", is_flag=True, help="Print the commands that define the checks.")
@node_options
@json_option
def status(name: str | None, as_commands: bool, client: Client, as_json: bool) -> None:
    """Tell whether all checks, machines and destinations are fine.

    \b
    dayfly status
    dayfly status backups/nightly     its runs, and its last failure
    dayfly status backups/            the checks below backups/
    dayfly status --as-commands > checks.sh

    The first line is a summary. The exit code is 0 if all is fine, 1 if something is late, failed, down or
    failing, or if there is no such check, and 3 if no node answers. Paused checks and machines count as fine,
    and so does an absent machine that is not watched.
    """
    if name == "":
        raise BadOption("NAME is empty; give a check or a prefix, or leave it out")
    if as_commands and as_json:
        raise BadOption("give --as-commands or --json, not both")
    if as_commands:
        _print_commands(list(client.checks()) if name is None else _checks_named(client, name))
        return
    if name is None:
        ok = _show_all(client, as_json)
    elif name.endswith("/"):
        ok = _show_several(_checks_named(client, name), as_json)
    else:
        ok = _show_one(_checks_named(client, name)[0], as_json)
    sys.exit(0 if ok else EXIT_REFUSED)


def _checks_named(client: Client, name: str) -> list[CheckDetail]:
    """Return the check of this name, or those below this prefix. Exit if there is none."""
    if name.endswith("/"):
        checks = list(client.checks(prefix=name))
        if not checks:
            end(f"there is no check below {name!r}; dayfly status lists the checks", EXIT_REFUSED)
        return checks
    try:
        return [client.check(name)]
    except NodeRefused as refused:
        if refused.code == "not-found" and next(client.checks(prefix=f"{name}/"), None):
            end(f"there is no check {name!r}; for those below it, write {name + '/'!r}", EXIT_REFUSED)
        raise


def _show_all(client: Client, as_json: bool) -> bool:
    with CheckRequests(client.ask, now_ms).ask_status() as response:
        found = response.decode(Status)
        as_sent = response.decode(object)
    if wants_json(as_json):
        _print_json(as_sent)
    else:
        _print(found, now_ms())
    return found.ok


def _show_several(checks: Sequence[CheckDetail], as_json: bool) -> bool:
    rows: list[CheckStatus] = sorted(checks, key=lambda check: (is_fine(check), check.state == "late"))
    ok, summary = summarize(Condition(""), rows, [], [])
    found = Status(ok, summary, [], rows, [], [])
    if wants_json(as_json):
        _print_json(found)
    else:
        _print(found, now_ms())
    return ok


def _show_one(check: CheckDetail, as_json: bool) -> bool:
    if wants_json(as_json):
        _print_json(check)
    else:
        print_check(check, now_ms())
    return is_fine(check)


def _print_json(answer: object) -> None:
    click.echo(shown_json(msgspec.json.encode(answer)))


def _print_commands(checks: Sequence[CheckDetail]) -> None:
    for check in checks:
        click.echo(define_line(check))
        if check.back != f"{check.name} reports again":
            tell(f"warning: {check.name} has its own text for the recovery, which its line would replace")


def _print(found: Status, at_ms: int) -> None:
    click.secho(fitted(found.summary), bold=True, fg=None if found.ok else "red")
    for warning in found.warnings:
        click.echo(fitted(f"warning: {warning}"))
    width = shutil.get_terminal_size().columns
    for header, rows in (
        (
            ["check", "state", "reported", "schedule", "note"],
            [_check(each, at_ms, width) for each in found.checks],
        ),
        (["machine", "state", "for", "note"], [_machine(each, at_ms) for each in found.machines]),
        (
            ["destination", "state", "sent", "note"],
            [_destination(each, at_ms) for each in found.destinations],
        ),
    ):
        if rows:
            head, *lines = noted_table_lines(header, rows, width)
            click.echo("\n".join(["", click.style(head, bold=True), *lines]))


def _check(check: CheckStatus, at_ms: int, width: int) -> list[str]:
    note = _pause(check.paused_until, at_ms) or check.text.removeprefix(f"{check.name} ")
    reported = ago_text(check.last_report, at_ms) if check.results else "never"
    schedule = check.schedule
    if width < _WHOLE_SCHEDULE_COLUMNS:
        schedule = schedule.partition(" (")[0]
    return [check.name, check.state, reported, schedule, note]


def _machine(machine: MachineStatus, at_ms: int) -> list[str]:
    notes = ["this node" if machine.own else "", "" if machine.watched else "not watched"]
    note = ", ".join(filter(None, [*notes, _pause(machine.paused_until, at_ms)]))
    is_known = machine.since is not None and not machine.paused_until
    return [machine.name, machine.state, time_span(at_ms - (machine.since or 0)) if is_known else "-", note]


def _destination(each: DestinationStatus, at_ms: int) -> list[str]:
    notes = []
    if each.waiting:
        notes.append(f"{each.waiting} waiting")
    if each.state != "up" and each.last_error:
        notes.append(each.last_error)
    return [each.name, each.state, ago_text(each.last_success, at_ms), ": ".join(notes)]


def _pause(until_ms: int | None, at_ms: int) -> str:
    return f"resumes in {time_span(until_ms - at_ms)}" if until_ms else ""
