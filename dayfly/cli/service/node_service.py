"""The node as a service: its settings, and how to tell that it works."""

import contextlib
import os
import socket
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from cluster.address import WILDCARD_HOSTS, format_address
from dayfly.cli.service.environment import carried_variables
from dayfly.cli.service.managers import POLL_S, Manager, install_checked, manager_of
from dayfly.cli.service.presence import running_pid, touched_ms
from dayfly.cli.service.starting import NAME, START_S_MAX, service_nodes
from dayfly.cli.service.texts import Service, ServiceError
from dayfly.client import NodeRefused, NodeUnreachable
from dayfly.running.local import LocalNode, answers, stop_node
from node.process.terminal import tell_lines
from node.settings.config import Config, load
from node.settings.folders import config_folder, data_folder
from node.settings.key_files import KeyFileError
from node.settings.needs_key import check_key
from node.settings.sources import FILE_NAME, ConfigError, SettingText, gather, usual_file
from node.settings.table import SETTINGS

# A command that has waited this long for the journal says so.
QUIET_S = 3.0


def node_manager(file: Path | None = None) -> Manager:
    arguments = ("up", "--service", *(("--config", str(file)) if file else ()))
    return manager_of(service_of(NAME, "Dayfly node", arguments), _stop)


def service_of(name: str, description: str, arguments: tuple[str, ...]) -> Service:
    return Service(name, description, arguments, sys.executable, "dayfly", carried_variables())


def service_settings(flags: Mapping[str, Sequence[str]], file: Path | None) -> dict[str, list[SettingText]]:
    """Like `gather`, with a data directory by default.

    Moves to the file's folder, so that nothing depends on where the service manager starts the node.
    """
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
    gathered = service_settings({}, file)
    config = load(gathered)
    check_key(config, gathered)
    try:
        config.read_cluster_keys()
    except KeyFileError as error:
        raise ConfigError(str(error)) from None
    return config


def answering_node() -> LocalNode | None:
    return next((node for node in service_nodes() if answers(node)), None)


def _stop() -> None:
    for node in service_nodes():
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
    return wait_for_node(manager)


def wait_for_node(manager: Manager) -> LocalNode:
    """Return the node of the started service once it answers. Raises ServiceError, OSError.

    The wait lasts as long as the node makes progress with its journal. Only one process can prolong it,
    because a node that is killed while it reads, as for lack of memory, makes progress after each restart.
    """
    began_s = progress_s = time.monotonic()
    pid, touched = running_pid(NAME), touched_ms(NAME)
    reader: int | None = None  # the process that has made progress
    has_told = False
    while (node := answering_node()) is None:
        now_s = time.monotonic()
        pid_before, touched_before = pid, touched
        pid, touched = running_pid(NAME), touched_ms(NAME)
        if reader not in (None, pid) or (pid is None and not manager.is_running()):
            raise _failure(manager, "ended at its start")
        if pid is not None and pid == pid_before and touched != touched_before:
            reader, progress_s = pid, now_s
            if not has_told and now_s - began_s >= QUIET_S:
                has_told = True
                tell_lines(f"the node is reading its journal; waiting for it\nIts progress: {manager.log}")
        elif now_s - progress_s > START_S_MAX:
            raise _failure(manager, f"did not answer, and made no progress for {START_S_MAX:.0f} s")
        time.sleep(POLL_S)
    return node


def _failure(manager: Manager, what: str) -> ServiceError:
    return ServiceError("\n  ".join([f"the node {what}; its log: {manager.log}", *manager.last_lines()]))
