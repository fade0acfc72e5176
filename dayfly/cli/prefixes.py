"""Warnings of a likely mistake in `--prefix` or `--name`. The click callbacks leave the value as it is."""

from contextlib import suppress
from functools import partial
from itertools import islice

import click

from dayfly.cli.clock import now_ms
from dayfly.cli.options import text_to_send
from node.client import Client, DayflyError
from node.client.selection import Selection, start_of_ids
from node.client.series import SeriesRequests
from node.inputs.prefix import prefix_warning
from node.process.terminal import warn
from node.system import shell_line

# How many names under a prefix are looked at for a warning. Each comes with its newest value.
_NAMES_MAX = 10


def _checked(ctx: click.Context, param: click.Parameter, value: str | None, *, makes_ids: bool) -> str | None:
    prefix = text_to_send(ctx, param, value)
    warning = prefix_warning(prefix or "", param.opts[0], repeatable=param.multiple, makes_ids=makes_ids)
    if warning and not ctx.resilient_parsing:  # The shell's completion runs callbacks too.
        warn(warning)
    return prefix


prefix_to_read = partial(_checked, makes_ids=False)
prefix_to_post = partial(_checked, makes_ids=True)


def prefixes_to_read(ctx: click.Context, param: click.Parameter, values: tuple[str, ...]) -> tuple[str, ...]:
    for value in values:
        prefix_to_read(ctx, param, value)
    return values


def names_to_read(ctx: click.Context, param: click.Parameter, names: tuple[str, ...]) -> tuple[str, ...]:
    for name in names:
        text_to_send(ctx, param, name)
        if name.endswith(("/", "*")) and not ctx.resilient_parsing:
            fix = shell_line(["--prefix", name.rstrip("*")])
            warn(f"--name takes one whole name; for all that begins with {name.rstrip('*')!r}, write {fix}")
    return names


def warn_of_missed_names(client: Client, selection: Selection, *, advises_name: bool) -> None:
    """Warn of each prefix that selects a name but not the ids of its values, as `home/temp` does.

    This asks the node, but only about a prefix that can have this mistake. It raises no error of a request.
    """
    for prefix in selection.prefixes:
        ids = start_of_ids(prefix)
        if ids.startswith(selection.prefixes):
            continue
        name = _missed_name(client, selection, prefix)
        if name:
            fix = shell_line(["--name", name] if advises_name else ["--prefix", ids])
            warn(f"the prefix {prefix!r} misses the values of {name!r}, whose ids are {ids}ID; write {fix}")


def _missed_name(client: Client, selection: Selection, prefix: str) -> str:
    with suppress(DayflyError):
        rows = SeriesRequests(client.ask, now_ms).listing(prefix, waiting=False, limit=_NAMES_MAX)
        for row in islice(rows, _NAMES_MAX):
            if row.name not in selection.names and not start_of_ids(row.name).startswith(prefix):
                return row.name
    return ""
