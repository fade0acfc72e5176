"""Run benches that need network namespaces, and exit with the reason if the machine allows none."""

import sys
from typing import Any

import click

from scripts.benches.namespace import NotPermitted, enter, inside, restart_inside
from scripts.benches.report import Case, run_cases
from tests.hosts import namespaces

EXIT_NOT_PERMITTED = 3


def run_on_hosts(name: str, cases: list[Case], **report: Any) -> None:
    """Run cases that may need network namespaces."""
    try:
        run_cases(name, cases, **report)
    except namespaces.NotPermitted as reason:
        click.echo(f"bench: {reason}", err=True)
        sys.exit(EXIT_NOT_PERMITTED)


def enter_namespace() -> None:
    """Restart this program in a network namespace of its own, unless it already runs in one."""
    if not inside():
        try:
            restart_inside()
        except NotPermitted as error:
            click.echo(f"bench: {error}", err=True)
            sys.exit(EXIT_NOT_PERMITTED)
    enter()
