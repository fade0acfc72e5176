"""Drive systemd, launchd and the `Run` key. Every method may raise ServiceError or OSError."""

import contextlib
import os
import signal
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from pathlib import Path

from dayfly.cli.clock import now_ms
from dayfly.cli.service import texts
from dayfly.cli.service.environment import private_file, save_private
from dayfly.cli.service.presence import running_pid
from dayfly.cli.service.texts import STOP_S, Service, ServiceError
from node import system
from node.settings.folders import config_folder, log_folder
from storage.data_dir import replace_file

POLL_S = 0.1


_AT_LOGIN = "It starts at each login."


class Manager(ABC):
    """`place` and `log` tell the user where the service and its log are."""

    place: str
    log: str

    def __init__(self, service: Service) -> None:
        self._service = service
        self.name = service.name

    def is_present(self) -> bool:
        """Whether its process runs and has come as far as `dayfly service run`."""
        return running_pid(self._service.name) is not None

    @abstractmethod
    def text(self) -> str: ...

    @abstractmethod
    def check(self) -> None:
        """Raise if no service can be installed here. Changes nothing."""

    @abstractmethod
    def is_installed(self) -> bool: ...

    @abstractmethod
    def is_running(self) -> bool:
        """Whether the process that `start` has started still runs."""

    @abstractmethod
    def register(self) -> None:
        """Write the stopped service, so that it starts at each boot or login."""

    @abstractmethod
    def start(self) -> None:
        """Start the stopped service, as it was registered."""

    @abstractmethod
    def stop(self) -> None:
        """Return when the process has ended, or if there is none."""

    @abstractmethod
    def unregister(self) -> None: ...

    @abstractmethod
    def last_lines(self) -> list[str]:
        """Of the log, since `start`."""

    @abstractmethod
    def finish(self) -> str:
        """Call this once the service works. Return when it starts, and advice. Raise if it is not to last."""


def manager_of(service: Service, ask_to_stop: Callable[[], None]) -> Manager:
    """`ask_to_stop` stands in for SIGTERM on Windows. If the process still runs after it, it is killed."""
    kind = system.service_manager()
    if kind == "run-key":
        return RunKey(service, ask_to_stop)
    return Launchd(service) if kind == "launchd" else Systemd(service)


def install_checked[T](manager: Manager, start: Callable[[], T]) -> T:
    """Install or restart a service. `start` registers and starts it, and raises unless the service works.

    A first installation that fails is undone. A later one stays, stopped until the next login.
    """
    manager.text()  # whatever can be refused, before a running service is stopped
    manager.check()
    if was_installed := manager.is_installed():
        manager.stop()
    try:
        save_private(manager.name)
        return start()
    except (ServiceError, OSError) as error:
        with contextlib.suppress(ServiceError, OSError):
            manager.stop()
        if not was_installed and manager.is_installed():
            with contextlib.suppress(ServiceError):
                manager.unregister()
        if not was_installed:
            with contextlib.suppress(OSError):
                private_file(manager.name).unlink()
        state = "still installed, but stopped" if manager.is_installed() else "not installed"
        raise ServiceError(f"{error}\nThe service is {state}.") from None


def log_file(name: str) -> Path:
    return log_folder() / f"{name}.log"


def wait_for(condition: Callable[[], object], timeout_s: float) -> bool:
    deadline = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_S)
    return True


def _run(*command: str, check: bool = True) -> subprocess.CompletedProcess[str]:
    try:
        done = subprocess.run(  # noqa: S603 - only the system's own tools
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            errors="replace",
            timeout=2 * STOP_S,
            check=False,
        )
    except FileNotFoundError:
        done = subprocess.CompletedProcess(command, 127, "", f"there is no {command[0]}")
    except subprocess.TimeoutExpired:
        raise ServiceError(f"`{' '.join(command)}` did not end within {2 * STOP_S} s") from None
    if check and done.returncode:
        raise ServiceError(f"`{' '.join(command)}` failed: {(done.stderr or done.stdout).strip()}")
    return done


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_file(path, text.encode())
    path.chmod(0o644)  # launchd refuses an agent that others can write


class Systemd(Manager):
    def __init__(self, service: Service) -> None:
        super().__init__(service)
        self._unit = f"{service.name}.service"
        self._path = config_folder().parent / "systemd" / "user" / self._unit
        self.place, self.log = str(self._path), f"journalctl --user -u {service.name}"
        self._log_since = "-1min"  # for a service that another command has started

    def text(self) -> str:
        return texts.systemd_unit(self._service)

    def check(self) -> None:
        self.is_installed()
        done = _run("systemctl", "--user", "show", "--property=Version", check=False)
        if done.returncode:
            raise ServiceError(
                f"this user has no systemd session ({done.stderr.strip()}). Log in as this user, not through "
                "su or sudo. Without systemd, let your init system or container run `dayfly up`"
            )

    def is_installed(self) -> bool:
        if not self._path.exists():
            return False
        if not self._path.read_bytes().startswith(texts.UNIT_MARK.encode()):
            raise ServiceError(
                f"{self._path} was not written by this command; manage it with systemctl, or delete it"
            )
        return True

    def is_running(self) -> bool:
        return _run("systemctl", "--user", "is-active", self._unit, check=False).returncode == 0

    def register(self) -> None:
        _write(self._path, self.text())
        _run("systemctl", "--user", "daemon-reload")
        _run("systemctl", "--user", "enable", self._unit)

    def start(self) -> None:
        self._log_since = f"@{now_ms() / 1000:.3f}"
        _run("systemctl", "--user", "start", self._unit)

    def stop(self) -> None:
        self.check()
        # Also cancels a pending restart. It fails for a unit that systemd has not loaded.
        _run("systemctl", "--user", "stop", self._unit, check=self.is_running())

    def unregister(self) -> None:
        _run("systemctl", "--user", "disable", self._unit, check=False)
        self._path.unlink(missing_ok=True)
        _run("systemctl", "--user", "daemon-reload")
        _run("systemctl", "--user", "reset-failed", self._unit, check=False)

    def last_lines(self) -> list[str]:
        # Before systemd 254, `--lines` beside `--since` gives the first lines.
        options = (f"--since={self._log_since}", "--output=cat", "--quiet")
        return _run("journalctl", "--user", "-u", self._unit, *options, check=False).stdout.splitlines()[-6:]

    def finish(self) -> str:
        """Enable lingering, and return a text that says how long the service runs.

        Without lingering, systemd ends a user's units at the last logout, and starts none at boot.
        """
        user = str(system.user_id())
        lasts = "It runs from boot on, and after you log out."
        try:
            shown = _run("loginctl", "show-user", user, "--property=Linger", check=False)
            if shown.stdout.strip() == "Linger=yes":
                return lasts
            # By default polkit lets users do this for themselves. Without polkit, only root can.
            _run("loginctl", "enable-linger", user, "--no-ask-password")
        except (ServiceError, OSError) as error:
            raise ServiceError(
                "the service stops when you log out, and does not start at boot\n"
                f"{error}\nTo keep it running: sudo loginctl enable-linger {user}"
            ) from None
        return f"{lasts}\nFor that, lingering is now on for this user. To undo that: loginctl disable-linger"


class _WithLogFile(Manager):
    def __init__(self, service: Service) -> None:
        super().__init__(service)
        self._log = log_file(service.name)
        self._log_start = 0
        self.log = str(self._log)

    def _begin_log(self) -> None:
        self._log.parent.mkdir(0o700, parents=True, exist_ok=True)
        self._log.touch(0o600)
        self._log_start = self._log.stat().st_size

    def last_lines(self) -> list[str]:
        with contextlib.suppress(OSError):
            return self._log.read_bytes()[self._log_start :].decode(errors="replace").splitlines()[-6:]
        return []


class Launchd(_WithLogFile):
    def __init__(self, service: Service) -> None:
        super().__init__(service)
        self._path = Path.home() / "Library" / "LaunchAgents" / f"{service.name}.plist"
        self._domain = f"gui/{system.user_id()}"
        self._target = f"{self._domain}/{service.name}"
        self.place = str(self._path)

    def text(self) -> str:
        return texts.launchd_agent(self._service, self.log)

    def check(self) -> None:
        done = _run("launchctl", "print", self._domain, check=False)
        if done.returncode:
            raise ServiceError(
                f"this user has no desktop session ({done.stderr.strip()}). "
                "Log in at the Mac's screen, and run the command without sudo"
            )

    def is_installed(self) -> bool:
        return self._path.exists()

    def _state(self) -> subprocess.CompletedProcess[str]:
        return _run("launchctl", "print", self._target, check=False)

    def is_running(self) -> bool:
        return "\tpid = " in self._state().stdout

    def register(self) -> None:
        _write(self._path, self.text())

    def start(self) -> None:
        self._begin_log()
        _run("launchctl", "enable", self._target)  # "disabled" outlives the file
        bootstrap = ("launchctl", "bootstrap", self._domain, str(self._path))
        # Right after `bootout`, it can fail for a moment.
        if not wait_for(lambda: _run(*bootstrap, check=False).returncode == 0, 5):
            _run(*bootstrap)
        wait_for(self.is_running, 2)  # launchd spawns it a little later

    def stop(self) -> None:
        done = _run("launchctl", "bootout", self._target, check=False)
        if not wait_for(lambda: self._state().returncode, STOP_S + 1):
            raise ServiceError(f"`launchctl bootout {self._target}` did not stop it: {done.stderr.strip()}")

    def unregister(self) -> None:
        self._path.unlink(missing_ok=True)

    def finish(self) -> str:
        return f"{_AT_LOGIN}\nWith `lan = true`, allow Python under Privacy & Security > Local Network."


class RunKey(_WithLogFile):
    def __init__(self, service: Service, ask_to_stop: Callable[[], None]) -> None:
        windowless = Path(service.python).with_name("pythonw.exe")
        super().__init__(service._replace(python=str(windowless)) if windowless.exists() else service)
        self._ask_to_stop = ask_to_stop
        self._started: subprocess.Popen[bytes] | None = None
        self.place = f"HKCU\\{system.RUN_KEY}\\{service.name}"

    def text(self) -> str:
        return texts.run_value(self._service) + "\n"

    def check(self) -> None:
        """Every user has a `Run` key."""

    def is_installed(self) -> bool:
        return system.get_run_value(self._service.name) is not None

    def is_running(self) -> bool:
        return self._started is not None and self._started.poll() is None

    def register(self) -> None:
        system.set_run_value(self._service.name, texts.run_value(self._service))

    def start(self) -> None:
        self._begin_log()
        line = system.get_run_value(self._service.name)
        if line is None:
            raise ServiceError(f"{self.place} is gone; type: dayfly service install")
        self._started = system.start_detached(line, os.fspath(self._log))

    def stop(self) -> None:
        self._ask_to_stop()
        if not wait_for(lambda: not self.is_present(), 2) and (pid := running_pid(self._service.name)):
            os.kill(pid, signal.SIGTERM)  # TerminateProcess
            if not wait_for(lambda: not self.is_present(), STOP_S):
                raise ServiceError(f"the process {pid} does not end; end it in Task Manager")

    def unregister(self) -> None:
        system.set_run_value(self._service.name, None)

    def finish(self) -> str:
        return (
            f"{_AT_LOGIN}\nWindows does not restart it after a crash. Check it with `dayfly service status`."
        )
