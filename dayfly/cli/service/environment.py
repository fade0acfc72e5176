"""Which of the shell's variables a service gets, since it inherits none by itself.

Those that the service's definition cannot hold go into a private file, which `dayfly service run` reads.
"""

import os
from pathlib import Path
from typing import Literal

import msgspec

from dayfly.cli.service.texts import ServiceError
from node import system
from node.settings.folders import state_folder
from storage.data_dir import replace_file

# They say where Dayfly, its folders and ffmpeg are.
_PLACES = ("XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_STATE_HOME", "PYTHONPATH", "PATH")
_AUTHORITIES = ("SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE")
# These count in any letter case.
_PROXIES = ("HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY")


class _Saved(msgspec.Struct):
    version: Literal[1]
    variables: dict[str, str]


def carried_variables() -> dict[str, str]:
    carried = {name: os.environ[name] for name in _PLACES if os.environ.get(name)}
    return carried | {name: value for name, value in _network().items() if _can_carry(name, value)}


def private_variables() -> dict[str, str]:
    return {name: value for name, value in _network().items() if not _can_carry(name, value)}


def private_file(service: str) -> Path:
    return state_folder() / f"{service}.environment.json"


def save_private(service: str) -> None:
    """Raises OSError."""
    path = private_file(service)
    if variables := private_variables():
        path.parent.mkdir(0o700, parents=True, exist_ok=True)
        replace_file(path, msgspec.json.encode(_Saved(1, variables)))
    else:
        path.unlink(missing_ok=True)


def load_private(service: str) -> None:
    """Set the saved variables, unless the service has other values. Raises OSError or ServiceError."""
    path = private_file(service)
    try:
        saved = msgspec.json.decode(path.read_bytes(), type=_Saved)
    except FileNotFoundError:
        return
    except ValueError as error:
        raise ServiceError(f"{path} cannot be used ({error}); run dayfly service install again") from None
    for name, value in saved.variables.items():
        os.environ.setdefault(name, value)


def _network() -> dict[str, str]:
    """Return the variables for proxies and authorities. A service starts elsewhere, so paths are absolute."""
    found = {}
    for name, value in sorted(os.environ.items()):
        if value and name in _AUTHORITIES:
            found[name] = os.pathsep.join(map(os.path.abspath, value.split(os.pathsep)))
        elif value and name.upper() in _PROXIES:
            found[name] = value
    return found


def _can_carry(name: str, value: str) -> bool:
    has_login = name.upper() in _PROXIES and "@" in value  # Other users can read a service's file.
    return value.isprintable() and not has_login and system.service_manager() != "run-key"
