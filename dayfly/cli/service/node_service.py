"""The node as a service: its settings, and how to tell that it works."""

import contextlib
import os
import socket
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from cluster.address import WILDCARD_HOSTS, format_address
from dayfly.cli.service.environment import carried_variables
from dayfly.cli.service.managers import Manager, install_checked, manager_of, wait_for
from dayfly.cli.service.presence import running_pid
from dayfly.cli.service.texts import Service, ServiceError
from dayfly.running.local import LocalNode, answers, running_nodes, stop_node
from node.client import NodeRefused, NodeUnreachable
from node.settings.config import Config, load
from node.settings.folders import config_folder, data_folder
from node.settings.key_files import KeyFileError
from node.settings.sources import FILE_NAME, ConfigError, SettingText, gather, usual_file
from node.settings.table import SETTINGS

NAME = "dayfly"

# A million records load in well under this.
START_S_MAX = 120.0


def node_manager(file: Path | None = None) -> Manager:
    arguments = ("up", "--service", *(("--config", str(file)) if file else ()))
    return manager_of(service_of(NAME, "Dayfly node", arguments), _stop)


def service_of(name: str, description: str, arguments: tuple[str, ...]) -> Service:
    return Service(name, description, arguments, sys.executable, "dayfly", carried_variables())


def service_settings(flags: Mapping[str, Sequence[str]], file: Path | None) -> dict[str, list[SettingText]]:
    """Like `gather`, with a data directory by default. Moves to the file's folder, for relative paths."""
    file = file or usual_file()
    gathered = gather(flags, os.environ, file)
    if file is not None:
        os.chdir(file.parent)
    if not gathered["data_dir"][-1].text:
        gathered["data_dir"] = [SettingText(str(data_folder() / "node"), "default")]
    return gathered


def checked_config(file: Path | None) -> Config:
    """Return the settings that the service would have. Raises ConfigError."""
    if names := [name for setting in SETTINGS for name in setting.envs if name in os.environ]:
        raise ConfigError(
            f"a service does not see the variables of this shell; move {', '.join(names)} "
            f"into {file or config_folder() / FILE_NAME}, and unset {'them' if names[1:] else 'it'}"
        )
    config = load(service_settings({}, file))
    try:
        config.read_cluster_keys()
    except KeyFileError as error:
        raise ConfigError(str(error)) from None
    return config


def answering_node() -> LocalNode | None:
    return next((node for node in _nodes() if answers(node)), None)


def _nodes() -> list[LocalNode]:
    pid = running_pid(NAME)
    return [node for node in running_nodes() if node.pid == pid]


def _stop() -> None:
    for node in _nodes():
        with contextlib.suppress(NodeRefused, NodeUnreachable):  # then the manager kills it
            stop_node(node)


def install(manager: Manager, config: Config) -> LocalNode:
    """Return the node once it answers. Raises ServiceError, OSError."""

    def start() -> LocalNode:
        _check_port(*config.http)
        manager.register()
        return start_node(manager)

    return install_checked(manager, start)


def _check_port(host: str, port: int) -> None:
    """The node would say so too, but not every user may read the journal."""
    try:
        socket.create_connection(("127.0.0.1" if host in WILDCARD_HOSTS else host, port), 1).close()
    except OSError:
        return
    raise ServiceError(
        f"{format_address(host, port)} is in use, perhaps by a node that you started; "
        f"stop that, or set another port in {FILE_NAME}: http = {port + 1}"
    )


def start_node(manager: Manager) -> LocalNode:
    """Start the stopped service, and return its node once that answers. Raises ServiceError, OSError."""
    manager.start()
    in_time = wait_for(lambda: answering_node() or not manager.is_running(), START_S_MAX)
    if node := answering_node():
        return node
    what = "ended at its start" if in_time else f"did not answer within {START_S_MAX:.0f} s"
    raise ServiceError("\n  ".join([f"the node {what}; its log: {manager.log}", *manager.last_lines()]))
