"""How a command ends if some nodes have not confirmed its change, or if its node lacks records."""

import sys
from collections.abc import Callable, Collection

import click

from dayfly.cli.peer_words import FORGET_HINT
from dayfly.client import Client
from node.process.terminal import EXIT_PARTIAL

allow_away_option = click.option(
    "--allow-away",
    is_flag=True,
    help="Exit with 0 if only machines that are away and not watched have not confirmed.",
)


def end_incomplete(client: Client) -> None:
    """Exit with 4 if a node has marked an answer as incomplete. The client has told the cause."""
    if client.transport.was_incomplete:
        sys.exit(EXIT_PARTIAL)


def end_unconfirmed(
    unconfirmed: Collection[str],
    away: Collection[str],
    risk: str,
    tell: Callable[[str], None],
    *,
    allow_away: bool,
) -> None:
    """Warn of the nodes that have not confirmed, and exit with 4 unless all of them may be `away`."""
    if not unconfirmed:
        return
    tell(f"warning: not confirmed by {', '.join(unconfirmed)}; {risk} until they have linked")
    if set(unconfirmed) - set(away):
        tell(FORGET_HINT)
    elif allow_away:
        return
    else:
        tell("they are just away, and not watched; with --allow-away, the exit code is 0")
    sys.exit(EXIT_PARTIAL)
