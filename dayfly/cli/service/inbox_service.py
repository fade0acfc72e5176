"""An inbox as a service: its command line, and how to tell that it works."""

import contextlib
import os
from pathlib import Path

import msgspec

from dayfly.cli.service.managers import Manager, install_checked, manager_of, wait_for
from dayfly.cli.service.presence import running_pid
from dayfly.cli.service.texts import ServiceError
from node.settings.folders import state_folder
from storage.data_dir import replace_file

NAME = "dayfly-inbox"

START_S_MAX = 60.0


class InboxStatus(msgspec.Struct, frozen=True):
    """Counts only while the process `pid` is the service. `trouble` is empty if a node answers."""

    pid: int
    folder: str
    trouble: str
    version: int = 1


def inbox_manager(*arguments: str) -> Manager:
    from dayfly.cli.service.node_service import service_of

    # It survives being killed, so Windows need not ask it to stop.
    return manager_of(service_of(NAME, "Dayfly inbox", ("inbox", "--service", *arguments)), lambda: None)


def inbox_arguments(folder: Path, prefix: str, node: str, token: str, ca: Path | None) -> list[str]:
    """Raises ServiceError for a secret, and for a variable that the service would not see."""
    given = {"DAYFLY_NODE": node, "DAYFLY_TOKEN": token, "DAYFLY_USER": token, "DAYFLY_CA": ca}
    if names := [name for name, value in given.items() if name in os.environ and not value]:
        raise ServiceError(
            f"a service does not see the variables of this shell; unset {', '.join(names)}, "
            "and use `dayfly login`, or --node, --token and --ca"
        )
    if "@" in node or (token and not token.startswith("file:")):
        raise ServiceError(
            "other users can read a service's command line; use `dayfly login`, or --token file:PATH"
        )
    token = token and f"file:{Path(token.removeprefix('file:')).expanduser().absolute()}"
    options = {"prefix": prefix, "node": node, "token": token, "ca": ca and ca.absolute()}
    return [str(folder.absolute()), *(f"--{name}={value}" for name, value in options.items() if value)]


def _status_path() -> Path:
    return state_folder() / f"{NAME}.json"


def publish_status(folder: Path, trouble: str) -> None:
    try:
        replace_file(_status_path(), msgspec.json.encode(InboxStatus(os.getpid(), str(folder), trouble)))
    except OSError:  # none is better than an old one
        with contextlib.suppress(OSError):
            _status_path().unlink()


def current_status() -> InboxStatus | None:
    with contextlib.suppress(OSError, ValueError):
        status = msgspec.json.decode(_status_path().read_bytes(), type=InboxStatus)
        return status if status.pid == running_pid(NAME) else None
    return None


def install(manager: Manager) -> InboxStatus:
    """Return once the inbox follows a node. Raises ServiceError, OSError."""

    def start() -> InboxStatus:
        manager.register()
        return start_inbox(manager)

    return install_checked(manager, start)


def start_inbox(manager: Manager) -> InboxStatus:
    """Start the stopped service, and return once it follows a node. Raises ServiceError, OSError."""
    _status_path().unlink(missing_ok=True)
    manager.start()
    in_time = wait_for(lambda: current_status() or not manager.is_running(), START_S_MAX)
    if (status := current_status()) is None:
        what = "ended at its start" if in_time else f"reached no node within {START_S_MAX:.0f} s"
        lines = [f"the inbox {what}; its log: {manager.log}", *manager.last_lines()]
        raise ServiceError("\n  ".join(lines))
    if status.trouble:
        raise ServiceError(status.trouble)
    return status
