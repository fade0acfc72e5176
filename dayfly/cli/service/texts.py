"""A service as a systemd user unit, a launchd agent, or a command line for the `Run` key of Windows."""

import plistlib
import re
from collections.abc import Mapping
from typing import NamedTuple

# Tells our unit from one that the user wrote.
UNIT_MARK = "# Written by `dayfly service install`."

# Microsoft's documented limit for a value of the `Run` key.
RUN_CHARS_MAX = 260

# A node needs at most 5 s.
STOP_S = 15


class ServiceError(Exception):
    """The message names the cause and the fix."""


class Service(NamedTuple):
    """Other users may be able to read every field, so none may hold a secret.

    Attributes:
        name: of the unit, the agent or the registry value, and of the log file.
        arguments: what follows `dayfly` on the command line.
        python: the interpreter's absolute path.
        module: for `python -m`.
        environment: the `Run` key cannot carry it.
    """

    name: str
    description: str
    arguments: tuple[str, ...]
    python: str
    module: str
    environment: Mapping[str, str]

    def command(self, *, log_file: bool) -> list[str]:
        """Raises ServiceError for a character that not every format can hold."""
        log = ["--log"] if log_file else []
        # -P: the working directory must not shadow our modules.
        words = [self.python, "-P", "-m", self.module, "service", "run", *log, self.name, *self.arguments]
        for word in (*words, *self.environment.values()):
            if re.search("[\0-\x1f\x7f\ud800-\udfff]", word):
                raise ServiceError(f"{word!a} has a control character or is not UTF-8; use another path")
        return words


def systemd_unit(service: Service) -> str:
    words = service.command(log_file=False)
    if re.search(r"""["'\\$]""", words[0]):  # systemd takes these only in arguments
        words = ["/usr/bin/env", *words]
    start = " ".join(_unit_word(word.replace("$", "$$")) for word in words)
    variables = "".join(f"Environment={_unit_word(f'{k}={v}')}\n" for k, v in service.environment.items())
    return f"""\
{UNIT_MARK} To change it: systemctl --user edit {service.name}

[Unit]
Description={service.description}

[Service]
ExecStart={start}
{variables}SyslogIdentifier={service.name}
Restart=on-failure
RestartSec=5
# Exit code 2: the settings are wrong. Another start would not help.
RestartPreventExitStatus=2
TimeoutStopSec={STOP_S}
KillMode=mixed
OOMPolicy=continue

[Install]
WantedBy=default.target
"""


def _unit_word(word: str) -> str:
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return word if re.fullmatch(r"[\w/.=-]+", word, re.ASCII) else f'"{escaped}"'


def launchd_agent(service: Service, log: str) -> str:
    agent = {
        "Label": service.name,
        "ProgramArguments": service.command(log_file=True),
        "EnvironmentVariables": dict(service.environment),
        "RunAtLoad": True,
        "KeepAlive": {"SuccessfulExit": False},
        "ExitTimeOut": STOP_S,
        "StandardErrorPath": log,  # for errors before the command has opened the log itself
    }
    return plistlib.dumps(agent).decode()


def run_value(service: Service) -> str:
    """Store it as REG_SZ, in which `%` is not special. Raises ServiceError if it is too long."""
    line = " ".join(map(_windows_word, service.command(log_file=True)))
    if len(line) > RUN_CHARS_MAX:
        raise ServiceError(
            f"Windows starts only commands of up to {RUN_CHARS_MAX} characters at login, and this one has "
            f"{len(line)}; move Dayfly or its settings to a shorter path: {line}"
        )
    return line


def _windows_word(word: str) -> str:
    """Quote for the C runtime, where backslashes are special only before a quote."""
    if word and not re.search(r'[ "]', word):
        return word
    return '"' + re.sub(r'(\\*)("|\Z)', lambda m: 2 * m[1] + (m[2] and '\\"'), word) + '"'
