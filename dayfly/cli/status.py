"""`dayfly status`."""

import shutil
import sys

import click
import msgspec

from dayfly.cli.clock import now_ms
from dayfly.cli.options import json_option, node_options, wants_json
from dayfly.cli.table import WIDTH_MIN, print_table, time_span, wrapped
from node.client import CheckStatus, Client, DestinationStatus, MachineStatus, Status
from node.client.checks import CheckRequests
from node.terminal import EXIT_REFUSED, shown_json


@click.command()
@node_options
@json_option
def status(client: Client, as_json: bool) -> None:
    """Tell whether all checks, machines and destinations are fine.

    The first line is the answer. The exit code is 0 if all is fine, 1 if something is late, failed, down or
    failing, and 3 if no node answers. What is paused, or away and not watched, is fine.
    """
    with CheckRequests(client.ask, now_ms).ask_status() as response:
        found = response.decode(Status)
        as_sent = response.decode(object)
    if wants_json(as_json):
        click.echo(shown_json(msgspec.json.encode(as_sent)))
    else:
        _print(found, now_ms())
    sys.exit(0 if found.ok else EXIT_REFUSED)


def _print(found: Status, at_ms: int) -> None:
    click.secho(_fitted(found.summary), bold=True, fg=None if found.ok else "red")
    for warning in found.warnings:
        click.echo(_fitted(f"warning: {warning}"))
    for header, rows in (
        (["check", "state", "reported", "schedule", "note"], [_check(each, at_ms) for each in found.checks]),
        (["machine", "state", "for", "note"], [_machine(each, at_ms) for each in found.machines]),
        (
            ["destination", "state", "sent", "note"],
            [_destination(each, at_ms) for each in found.destinations],
        ),
    ):
        if rows:
            has_notes = any(row[-1] for row in rows)
            click.echo()
            shown = header if has_notes else header[:-1]
            spare = ["schedule"] if "schedule" in shown else []
            print_table(shown, rows, spare=spare, empty="", cut=has_notes)


def _fitted(sentence: str) -> str:
    """Wrap a sentence to the terminal's width, breaking also long names and lines with wide characters."""
    from rich.cells import chop_cells  # slow import

    width = max(shutil.get_terminal_size().columns, WIDTH_MIN)
    return "\n".join(piece for line in wrapped(sentence).split("\n") for piece in chop_cells(line, width))


def _check(check: CheckStatus, at_ms: int) -> list[str]:
    note = _pause(check.paused_until, at_ms) or check.text.removeprefix(f"{check.name} ")
    return [check.name, check.state, _ago(check.last_report, at_ms), check.schedule, note]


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
    return [each.name, each.state, _ago(each.last_success, at_ms), ": ".join(notes)]


def _ago(time_ms: int | None, at_ms: int) -> str:
    return "-" if time_ms is None else f"{time_span(at_ms - time_ms)} ago"


def _pause(until_ms: int | None, at_ms: int) -> str:
    return f"resumes in {time_span(until_ms - at_ms)}" if until_ms else ""
