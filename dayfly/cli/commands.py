"""The list of commands. Each is imported at its first use, because imports are most of a command's cost.

The imports are statements, not names in a table, so that mypy and the architecture test can follow them.
"""

from collections.abc import Callable, Iterator, MutableMapping

import click


def _running(name: str) -> click.Command:
    command: click.Command
    match name:
        case "demo":
            from dayfly.demo.command import demo as command
        case "init":
            from dayfly.cli.access.init import init as command
        case "invite":
            from dayfly.cli.access.invite import invite as command
        case "join":
            from dayfly.cli.access.join import join as command
        case "up":
            from dayfly.cli.running.command import up as command
        case "service":
            from dayfly.cli.service.command import service as command
        case _:
            raise LookupError(name)
    return command


def _publishing(name: str) -> click.Command:
    command: click.Command
    match name:
        case "post":
            from dayfly.cli.post.posting import post as command
        case "set":
            from dayfly.cli.post.posting import set_value as command
        case "expect":
            from dayfly.cli.series.expect import expect as command
        case "send":
            from dayfly.cli.files import send as command
        case "retract":
            from dayfly.cli.post.retracting import retract as command
        case _:
            raise LookupError(name)
    return command


def _receiving(name: str) -> click.Command:
    command: click.Command
    match name:
        case "get":
            from dayfly.cli.files import get as command
        case "inbox":
            from dayfly.cli.folders.inbox import inbox as command
        case "list":
            from dayfly.cli.records import list_records as command
        case "watch":
            from dayfly.cli.watch import watch as command
        case "phone":
            from dayfly.cli.phone import phone as command
        case "notify":
            from dayfly.cli.notify import notify as command
        case "bridge":
            from dayfly.cli.bridge import bridge as command
        case _:
            raise LookupError(name)
    return command


def _operating(name: str) -> click.Command:
    command: click.Command
    match name:
        case "status":
            from dayfly.cli.status import status as command
        case "pause":
            from dayfly.cli.series.pause import pause as command
        case "resume":
            from dayfly.cli.series.pause import resume as command
        case "jobs":
            from dayfly.cli.jobs import jobs as command
        case "peers":
            from dayfly.cli.peers import peers as command
        case "forget":
            from dayfly.cli.peers import forget as command
        case "doctor":
            from dayfly.cli.doctor.command import doctor as command
        case "health":
            from dayfly.cli.doctor.command import health as command
        case _:
            raise LookupError(name)
    return command


def _access(name: str) -> click.Command:
    command: click.Command
    match name:
        case "token":
            from dayfly.cli.access.token import token as command
        case "login":
            from dayfly.cli.access.login import login as command
        case "logout":
            from dayfly.cli.access.login import logout as command
        case "keygen":
            from dayfly.cli.keygen import keygen as command
        case "rekey":
            from dayfly.cli.access.invite import rekey as command
        case "reload":
            from dayfly.cli.reload import reload as command
        case _:
            raise LookupError(name)
    return command


# For each title, its commands in the order of `--help`, each with the function that imports it.
SECTIONS: dict[str, dict[str, Callable[[str], click.Command]]] = {
    "Run nodes": dict.fromkeys(("demo", "init", "invite", "join", "up", "service"), _running),
    "Publish": dict.fromkeys(("post", "set", "expect", "send", "retract"), _publishing),
    "Receive": dict.fromkeys(("get", "inbox", "list", "watch", "phone", "notify", "bridge"), _receiving),
    "Operate": dict.fromkeys(
        ("status", "pause", "resume", "jobs", "peers", "forget", "doctor", "health"), _operating
    ),
    "Control access": dict.fromkeys(("token", "login", "logout", "keygen", "rekey", "reload"), _access),
}


class LazyCommands(MutableMapping[str, click.Command]):
    """A group's `commands`. Overriding `get_command` is not enough: click's suggestions read these keys."""

    def __init__(self) -> None:
        self._loaders = {name: load for section in SECTIONS.values() for name, load in section.items()}

    def __getitem__(self, name: str) -> click.Command:
        return self._loaders[name](name)

    def __setitem__(self, name: str, command: click.Command) -> None:
        self._loaders[name] = lambda _: command

    def __delitem__(self, name: str) -> None:
        del self._loaders[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._loaders)

    def __len__(self) -> int:
        return len(self._loaders)
