"""Which of the shell's variables are written into a service, which inherits none by itself."""

import os

from node import system

# They say where Dayfly, its folders and ffmpeg are.
_PLACES = ("XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_STATE_HOME", "PYTHONPATH", "PATH")
_AUTHORITIES = ("SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE")
# These count in any letter case.
_PROXIES = ("HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY", "NO_PROXY")


def carried_variables() -> dict[str, str]:
    carried = {name: os.environ[name] for name in _PLACES if os.environ.get(name)}
    return carried | {name: value for name, value in _network().items() if _can_carry(name, value)}


def left_out_warning(service: str) -> str:
    """Return how to set the proxies and authorities that the service will lack, or "" if there are none."""
    names = ", ".join(name for name, value in _network().items() if not _can_carry(name, value))
    if not names:
        return ""
    kind = system.service_manager()
    if kind == "run-key":
        return f"after a login, the service gets {names} only from your account; type: setx NAME VALUE"
    found = f"the service does not get {names}, because its file may hold no password or control character"
    if kind == "launchd":
        fix = "after each login, type: launchctl setenv NAME VALUE"
    else:
        fix = "write NAME=VALUE into a file that only you can read, and add EnvironmentFile=FILE"
        fix += f" under [Service] with: systemctl --user edit {service}"
    return f"{found}; {fix}; then: dayfly service restart"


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
