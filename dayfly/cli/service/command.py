"""`dayfly service`."""

import os
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from dayfly.cli.prefixes import prefix_to_read
from node.inputs.names import plain
from node.installation import in_image
from node.process.terminal import EXIT_REFUSED, EXIT_UNREACHABLE, end
from node.settings.folders import config_folder, data_folder, for_writing
from node.settings.sources import FILE_NAME, usual_file
from node.settings.table import SETTINGS

if TYPE_CHECKING:
    from dayfly.cli.service.managers import Manager

EXIT_NOT_INSTALLED = 4  # as from `systemctl status`


@contextmanager
def _reported() -> Generator[None]:
    from dayfly.cli.service.texts import ServiceError

    try:
        yield
    except ServiceError as error:
        end(str(error), EXIT_REFUSED)
    except OSError as error:
        end(f"{error.filename}: {error.strerror}" if error.filename else str(error), EXIT_REFUSED)


def _say(*lines: str) -> None:
    click.echo("\n".join(map(plain, lines)))


@click.group()
def service() -> None:
    """Run a node or an inbox in the background, also after a reboot.

    On Linux it is a systemd user unit, which starts at boot. It is a LaunchAgent on macOS and a Run key on
    Windows, which start at login. It needs no root.
    """


class _Install(click.Command):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            for setting in SETTINGS:
                if error.option_name in (f"--{setting.name}", f"--no-{setting.name}"):
                    file = usual_file() or config_folder() / FILE_NAME
                    advice = f"A service takes its settings from a file. Set {setting.key} in {file}"
                    raise click.UsageError(advice, ctx) from None
            raise


@service.command(cls=_Install)
@click.option(
    "--config",
    "file",
    type=click.Path(path_type=Path),
    help="Read the settings from this file instead of dayfly.toml.",
)
@click.option(
    "--inbox",
    "folder",
    metavar="DIR",
    type=click.Path(file_okay=False, path_type=Path),
    help="Install `dayfly inbox DIR` instead of a node. You can have both.",
)
@click.option(
    "--prefix",
    callback=prefix_to_read,
    default="",
    metavar="TEXT",
    help="For --inbox: only ids that begin with this.",
)
@click.option("--node", "url", default="", metavar="URL", help="For --inbox: the node to ask.")
@click.option("--token", metavar="file:PATH", help="For --inbox: the file with its token.")
@click.option(
    "--ca", metavar="FILE", type=click.Path(path_type=Path), help="For --inbox: certificates to trust."
)
@click.option("--print", "only_print", is_flag=True, help="Print what would be written, and change nothing.")
def install(
    file: Path | None,
    folder: Path | None,
    prefix: str,
    url: str,
    token: str | None,
    ca: Path | None,
    only_print: bool,
) -> None:
    """Start a node, or an inbox, now and at each boot (Linux) or login (macOS, Windows).

    The node uses the dayfly.toml that `dayfly up` would find here, and keeps its records on disk. Run the
    command again to apply new settings. The exit code is 0 only if the node answers. On Linux it enables
    lingering, so that the node runs from boot on and after you log out. If the system refuses that, the exit
    code is 1, and the node runs only until you log out.
    """
    from dayfly.cli.service import inbox_service, node_service

    if folder and file:
        raise click.UsageError("--config is for a node; install the node and the inbox one after the other")
    if not folder and (prefix or url or token or ca):
        raise click.UsageError("--prefix, --node, --token and --ca need --inbox DIR")
    if token == "":  # without the option, the inbox would get the administrator's token
        raise click.UsageError("--token is empty; write --token file:PATH, or leave it out")
    if not only_print:
        _check_installable()
    file = file or usual_file()
    file = file and file.absolute()
    with _reported():
        if folder:
            manager = inbox_service.inbox_manager(
                *inbox_service.inbox_arguments(folder, prefix, url, token or "", ca)
            )
        else:
            manager = node_service.node_manager(file)
        text = manager.text()
    if only_print:
        _print_installation(manager, text)
        return
    if folder:
        with _reported():
            saving = f"The inbox saves files in {inbox_service.install(manager).folder}, as a service."
        _say(saving, f"Log:      {manager.log}", f"Service:  {manager.place}")
        _finish(manager)
        return
    with _reported():
        config = node_service.checked_config(file)
        node = node_service.install(manager, config)
        data_dir = config.data_dir and config.data_dir.absolute()
    _say(
        f"{node.name} runs at {node.url}, as a service.",
        f"Settings: {file or f'the defaults; to change them, create {config_folder() / FILE_NAME}'}",
        f"Data:     {data_dir}",
        f"Log:      {manager.log}",
        f"Service:  {manager.place}",
    )
    _finish(manager)


def _print_installation(manager: Manager, text: str) -> None:
    from dayfly.cli.service.environment import private_file, private_variables

    if names := ", ".join(private_variables()):
        private = f"{private_file(manager.name)}, which only you can read"
        click.echo(plain(f"Would write {names} into {private}"), err=True)
    click.echo(plain(f"Would write {manager.place}"), err=True)
    click.echo(text, nl=False)


def _check_installable() -> None:
    if in_image():
        end("a container has no services; start it with: --restart unless-stopped", EXIT_REFUSED)
    for_writing(config_folder())


def _finish(manager: Manager) -> None:
    from dayfly.cli.service.texts import ServiceError

    try:
        _say(*manager.finish().splitlines())
    except ServiceError as error:
        # The service is left running, because the fix that the error names needs no second installation.
        end(str(error), EXIT_REFUSED)


@service.command()
@click.option("--inbox", is_flag=True, help="Remove the inbox instead of the node. Its files stay.")
def remove(inbox: bool) -> None:
    """Stop the node and uninstall the service. The node's data and settings stay."""
    from dayfly.cli.service.environment import private_file
    from dayfly.cli.service.inbox_service import inbox_manager
    from dayfly.cli.service.node_service import node_manager

    with _reported():
        manager = inbox_manager() if inbox else node_manager()
        if found := manager.is_installed() or manager.is_present():
            manager.stop()
            manager.unregister()
        private_file(manager.name).unlink(missing_ok=True)
        if inbox:
            _say("The inbox is removed. Its files stay." if found else "No inbox is installed.")
        elif inbox_manager().is_installed():
            done = "The node is removed. Its data and settings stay." if found else "No node is installed."
            _say(done, "The inbox stays. To remove it: dayfly service remove --inbox")
        else:
            _say(
                "The service is removed. Its data and settings stay." if found else "No service is installed."
            )


@service.command()
@click.option("--inbox", is_flag=True, help="Stop the inbox instead of the node.")
def stop(inbox: bool) -> None:
    """Stop the service for now. It starts again at the next boot or login.

    The exit code is 4 if no service is installed.
    """
    with _reported():
        _installed(inbox).stop()
    if inbox:
        _say("The inbox is stopped. To start it: dayfly service start --inbox")
    else:
        _say("The node is stopped. To start it: dayfly service start")


@service.command()
@click.option("--inbox", is_flag=True, help="Start the inbox instead of the node.")
@click.pass_context
def start(ctx: click.Context, inbox: bool) -> None:
    """Start the service, unless it is already running. Wait while its node reads its journal.

    The exit code is 0 only if the node answers, and 4 if no service is installed.
    """
    from dayfly.cli.service.node_service import wait_for_node
    from dayfly.cli.service.starting import is_starting
    from dayfly.cli.service.texts import ServiceError

    with _reported():
        manager = _installed(inbox)
        is_present = manager.is_present()
        if not inbox and is_starting():
            try:
                wait_for_node(manager)
            except ServiceError as error:
                end(str(error), EXIT_UNREACHABLE)
    # A service that has crashed is still loaded in launchd, so it too must be stopped first.
    ctx.invoke(status if is_present else restart, inbox=inbox)


@service.command()
@click.option("--inbox", is_flag=True, help="Restart the inbox instead of the node.")
@click.pass_context
def restart(ctx: click.Context, inbox: bool) -> None:
    """Stop the service and start it. The node reads its settings again.

    The exit code is 0 only if the node answers, and 4 if no service is installed.
    """
    from dayfly.cli.service.inbox_service import start_inbox
    from dayfly.cli.service.node_service import start_node

    with _reported():
        manager = _installed(inbox)
        manager.stop()
        if inbox:
            start_inbox(manager)
        else:
            start_node(manager)
    ctx.invoke(status, inbox=inbox)


@service.command()
@click.option("--inbox", is_flag=True, help="Check the inbox instead of the node.")
def status(inbox: bool) -> None:
    """Tell whether the service is installed and its node answers.

    The exit code is 0 if the node answers, 3 if it does not, and 4 if no service is installed.
    """
    from dayfly.cli.service.node_service import answering_node
    from dayfly.cli.service.starting import STARTING, WAIT_ADVICE, is_starting

    with _reported():
        manager = _installed(inbox)
        if inbox:
            _inbox_status(manager)
            return
        if is_starting():
            end(f"{STARTING}\nLog: {manager.log}\n{WAIT_ADVICE}", EXIT_UNREACHABLE)
        if (node := answering_node()) is None:
            state = "runs, but its node does not answer" if manager.is_present() else "does not run"
            advice = f"Log: {manager.log}\nTo start it again: dayfly service restart"
            end(f"the service is installed and {state}\n{advice}", EXIT_UNREACHABLE)
    _say(
        f"{node.name} runs at {node.url} (pid {node.pid}).",
        f"Log:      {manager.log}",
        f"Service:  {manager.place}",
    )


def _installed(inbox: bool) -> Manager:
    """Return the manager of the inbox or of the node. Exit if that service is not installed."""
    from dayfly.cli.service.inbox_service import inbox_manager
    from dayfly.cli.service.node_service import node_manager

    manager = inbox_manager() if inbox else node_manager()
    if not manager.is_installed():
        if inbox:
            end("no inbox is installed; type: dayfly service install --inbox DIR", EXIT_NOT_INSTALLED)
        if inbox_manager().is_installed():
            verb = click.get_current_context().command.name
            end(f"only an inbox is installed; type: dayfly service {verb} --inbox", EXIT_NOT_INSTALLED)
        end("no service is installed; type: dayfly service install", EXIT_NOT_INSTALLED)
    return manager


def _inbox_status(manager: Manager) -> None:
    from dayfly.cli.service.inbox_service import current_status

    if (now := current_status()) is None or now.trouble:
        state = "runs, but has no node" if manager.is_present() else "does not run"
        why = f": {now.trouble}" if now else ""
        end(f"the inbox is installed and {state}{why}\nLog: {manager.log}", EXIT_UNREACHABLE)
    _say(
        f"The inbox saves files in {now.folder} (pid {now.pid}).",
        f"Log:      {manager.log}",
        f"Service:  {manager.place}",
    )


@service.command(hidden=True, context_settings={"allow_interspersed_args": False})
@click.option("--log", is_flag=True)
@click.argument("name")
@click.argument("arguments", nargs=-1, required=True, type=click.UNPROCESSED)
@click.pass_context
def run(ctx: click.Context, log: bool, name: str, arguments: tuple[str, ...]) -> None:
    """Run a command as the service NAME. Installed services call this, so it must stay compatible."""
    from dayfly.cli.service.environment import load_private
    from dayfly.cli.service.managers import log_file
    from dayfly.cli.service.presence import present
    from node.process.logs import redirect_to_file

    with _reported():
        if log:
            redirect_to_file(log_file(name))
        load_private(name)
        ctx.with_resource(present(name))
        data_folder().mkdir(0o700, parents=True, exist_ok=True)
        os.chdir(data_folder())  # each system starts in another folder, which could have a dayfly.toml
    ctx.find_root().command.main(list(arguments), prog_name="dayfly")
