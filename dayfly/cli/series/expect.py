"""`dayfly expect`."""

import os
import shutil
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any
from uuid import uuid4

import click
import msgspec

from dayfly.cli.attributes import attribute_options
from dayfly.cli.clock import now_ms
from dayfly.cli.options import add_token_hint, json_option, node_options, text_to_send, wants_json
from dayfly.cli.series.plans import moment, print_plan, when_due
from dayfly.cli.series.retrying import with_retries
from dayfly.cli.table import wrapped
from node.client import BadOption, Client, NodeRefused, NodeUnreachable
from node.client.checks import CheckRequests, RunFacts
from node.inputs.names import plain
from node.schema.results import Definition
from node.terminal import EXIT_REFUSED, EXIT_UNREACHABLE, EXIT_USAGE, end, shown_json, tell

# Keys of `Context.meta`: the words after `--`, and the first mistake in the words before it.
_COMMAND = "dayfly.expect.command"
_MISTAKE = "dayfly.expect.mistake"

_NEEDS_SCHEDULE = (
    "a text or an option states the whole check, which needs --within or --cron; "
    "to report to the check as it is, give only its name before --"
)

_Callback = Callable[[click.Context, click.Parameter, Any], Any]


def _deferred(callback: _Callback, ctx: click.Context, param: click.Parameter, value: Any) -> Any:
    """Call `callback`. If there is a command, note a mistake instead of raising it, so that the job runs."""
    try:
        return callback(ctx, param, value)
    except click.BadParameter as error:
        if not ctx.meta.get(_COMMAND):
            raise
        ctx.meta.setdefault(_MISTAKE, f"{param.get_error_hint(ctx)}: {error.message}")
        return value


def _last_given(ctx: click.Context, param: click.Parameter, values: tuple[str, ...]) -> str | None:
    """Click callback: return the last value of an option, and warn if that drops another."""
    if not values:
        return None
    last = text_to_send(ctx, param, values[-1])
    if len(set(values)) > 1:
        _tell(f"warning: only the last --{param.name} counts, {last!r}; give each schedule a name of its own")
    return last


_schedule_option = partial(click.option, multiple=True, callback=_last_given)


class _WithCommand(click.Command):
    """Sets aside the words after `--`. Click would drop the `--`, and then not tell TEXT from COMMAND."""

    def __init__(self, *args: Any, **more: Any) -> None:
        super().__init__(*args, **more)
        for param in self.params:
            if param.callback is not None:
                param.callback = partial(_deferred, param.callback)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if "--" in args:
            at = args.index("--")
            ctx.meta[_COMMAND] = args[at + 1 :]
            args = args[:at]
        try:
            return super().parse_args(ctx, args[:])
        except click.BadOptionUsage as error:
            if not ctx.meta.get(_COMMAND) or error.option_name != args[-1]:
                raise
            ctx.meta[_MISTAKE] = error.message  # as from `--tz $UNSET --`
            return super().parse_args(ctx, args[:-1])
        except click.MissingParameter:
            if "--define" not in args or _COMMAND not in ctx.meta:
                raise
            # Here `--` has its usual meaning, so that NAME and TEXT can begin with a dash.
            return super().parse_args(ctx, [*args, "--", *ctx.meta.pop(_COMMAND)])

    def collect_usage_pieces(self, ctx: click.Context) -> list[str]:
        return [*super().collect_usage_pieces(ctx), "[-- COMMAND...]"]


@click.command(cls=_WithCommand)
@click.argument("name", callback=text_to_send)
@click.argument("words", nargs=-1, metavar="[TEXT]")
@_schedule_option("--within", metavar="TIME", help="When the next report is due, such as 26h.")
@_schedule_option("--cron", metavar="EXPR", help="When the job starts, such as '30 2 * * 1-5' or @daily.")
@_schedule_option("--grace", metavar="TIME", help="With --cron: how long the job may take.  [default: 1h]")
@_schedule_option("--tz", metavar="ZONE", help="With --cron: such as Europe/Berlin. Default: your zone.")
@_schedule_option("--remind", metavar="TIME|off", help="Repeat the alarm while it is late.  [default: 1d]")
@click.option("--values", is_flag=True, help="Count each value of NAME as a report.")
@click.option("--failures", callback=text_to_send, metavar="N", help="Ring once, after N failures in a row.")
@click.option("--keep-output", is_flag=True, help="Keep the end of a failure's output until the next.")
@click.option("--define", is_flag=True, help="Only state the check, and report nothing.")
@attribute_options
@click.option("--ttl", callback=text_to_send, metavar="TIME", help="How long the alarm lives, such as 10m.")
@node_options
@json_option
def expect(
    name: str, words: tuple[str, ...], define: bool, client: Client, as_json: bool, **definition: Any
) -> None:
    """Report, and raise an alarm if the next report is late.

    \b
    dayfly expect backups/nightly --within 26h
    dayfly expect backups/nightly --within 26h --priority high "no backup"
    dayfly expect backups/nightly --cron '30 2 * * 1-5' -- ./backup.sh
    dayfly expect site/build --within 2h -- sh -c 'cd /srv/site && make'
    dayfly expect home/temp --within 10m --values
    dayfly expect home/weather --define --within 15m --failures 3 --keep-output
    dayfly expect home/weather -- ./poll.sh

    The nodes post TEXT if no report comes in time, and the next report says that NAME is back. Each call with
    a schedule states the whole check, which lasts until: dayfly retract NAME. With only NAME and COMMAND, it
    reports to the check as it is. To see its runs: dayfly status NAME.

    COMMAND runs without a shell. Put a line with cd, && or || into sh -c '...', and one with a pipe into
    bash -o pipefail -c '...'. A crontab needs a backslash before each %, also within quotes.

    If COMMAND fails, the end of its output is posted, and the exit code is that of COMMAND. Otherwise it is 0
    only if a node has taken the report, which is tried for 30 s.
    """
    context = click.get_current_context()
    command: list[str] | None = context.meta.get(_COMMAND)
    text = words[0] if words else None
    if command == []:
        end("there is no command after --", EXIT_USAGE)
    # Without its `--`, a command would be reported as a success, and never run.
    if command is None and (len(words) > 1 or (text and not define and _is_program(text))):
        end("write -- before a command, and quotes around the text of the alarm", EXIT_USAGE)
    if len(words) > 1:
        context.meta.setdefault(
            _MISTAKE, "write quotes around a cron expression, and around the alarm's text"
        )
    _deferred(text_to_send, context, context.command.params[1], text)
    if command is None and define:
        _print_definition(client.define(name, raw=text, **definition), as_json)
    elif command is None:
        print_plan(client.expect(name, raw=text, **definition), as_json)
    elif as_json:
        end("--json does not work with a command, which has the output to itself", EXIT_USAGE)
    else:
        if define:
            context.meta.setdefault(_MISTAKE, "--define reports nothing; drop it, or drop the command")
        definition["raw"] = text
        sys.exit(_run_and_report(command, client, name, definition, context.meta.get(_MISTAKE)))


def _print_definition(made: Definition, as_json: bool) -> None:
    if wants_json(as_json):
        click.echo(shown_json(msgspec.json.encode(made)))
    elif made.check is None:
        click.echo(wrapped(f"{made.name}  {made.result}"))
    else:
        due = "next report due" if made.check.due_at > now_ms() else "was due"
        click.echo(wrapped(f"{made.name}  {made.result}; {due} {moment(made.check.due_at)}"))
    if made.warning:
        tell(made.warning)


def _run_and_report(
    command: list[str], client: Client, name: str, definition: dict[str, Any], mistake: str | None
) -> int:
    """Run the command, report its outcome, and return the exit code for `dayfly expect`."""
    from dayfly.cli.series.wrapped import run

    outcome = run(command)
    if outcome.is_own:
        _tell(outcome.reason)
    failure = None
    if outcome.reason:
        failure = f"{name} failed: {outcome.reason}\n{outcome.tail}".strip()
    # All attempts carry one id, so the run counts once.
    facts = RunFacts(str(uuid4()), outcome.run_time_s, outcome.code, outcome.signal or None)
    try:
        warning = with_retries(partial(_report, client, name, definition, mistake, failure, facts), _tell)
    except (BadOption, NodeRefused, NodeUnreachable) as error:
        if isinstance(error, NodeRefused):
            add_token_hint(error, client)
        if failure:
            _tell(f"the command failed, and its report had a problem: {error}")
        else:
            _tell(f"the command succeeded, but reporting that did not work: {error}")
        return outcome.code or _exit_code(error)
    if warning:
        _tell(warning)
    return outcome.code


def _report(
    client: Client,
    name: str,
    definition: dict[str, Any],
    mistake: str | None,
    failure: str | None,
    facts: RunFacts,
) -> str:
    """Report a run, with the definition if it has a schedule. Return the node's warning, if any."""
    has_schedule = definition["within"] is not None or definition["cron"] is not None
    if has_schedule and not mistake:
        plan = client.expect(
            name,
            failure=failure,
            run_id=facts.id,
            run_time=facts.time_s,
            exit_code=facts.exit_code,
            signal=facts.signal,
            **definition,
        )
        _confirm(f"{name}  {when_due(plan)}")
        return plan.warning
    requests = CheckRequests(client.ask, now_ms)
    with requests.saving(name, failure, facts):
        if mistake:
            raise BadOption(mistake)
        if any(definition.values()):
            raise BadOption(_NEEDS_SCHEDULE)
        warning = requests.report(name, failure, facts)
    _confirm(f"{name}  reported a failure" if failure else f"{name}  reported")
    return warning


def _confirm(sentence: str) -> None:
    if sys.stderr.isatty():  # cron mails all output
        _tell(sentence)


def _exit_code(error: BadOption | NodeRefused | NodeUnreachable) -> int:
    if isinstance(error, NodeUnreachable):
        return EXIT_UNREACHABLE
    if isinstance(error, BadOption):
        return EXIT_USAGE
    return EXIT_REFUSED


def _is_program(text: str) -> bool:
    """Return whether the text begins with a program's path. A bare word such as `false` may be a text."""
    first = text.partition(" ")[0]
    return bool(os.path.dirname(first) and shutil.which(first))


def _tell(sentence: str) -> None:
    with suppress(OSError):  # a closed terminal or a full disk must not stop the report
        first, *others = sentence.split("\n")
        tell(first)
        sys.stderr.writelines(f"{plain(line)}\n" for line in others)
