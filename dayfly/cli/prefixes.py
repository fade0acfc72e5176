"""Click callbacks for `--prefix`. They warn of a likely mistake, and leave the value as it is."""

from functools import partial

import click

from dayfly.cli.options import text_to_send
from node.inputs.prefix import prefix_warning
from node.process.terminal import warn


def _checked(ctx: click.Context, param: click.Parameter, value: str | None, *, makes_ids: bool) -> str | None:
    prefix = text_to_send(ctx, param, value)
    warning = prefix_warning(prefix or "", param.opts[0], makes_ids=makes_ids)
    if warning and not ctx.resilient_parsing:  # The shell's completion runs callbacks too.
        warn(warning)
    return prefix


prefix_to_read = partial(_checked, makes_ids=False)
prefix_to_post = partial(_checked, makes_ids=True)
