"""Install into `.venv` exactly the packages that the lock file lists. Uses only the standard library.

  environment.py runtime      install the packages of requirements.lock
  environment.py dev          install the packages of requirements-dev.lock, which include the former
  environment.py heavy        install the packages of requirements-heavy.lock, which include both
  environment.py check KIND   exit with code 0 if the packages of KIND are installed already, else with 1

environment.sh calls this file. After an installation it writes a stamp with a hash of the lock file, the
version of Python and the path of the folder. If one of them changes, the next call installs again. Otherwise
it does nothing. If two processes call it at the same time, the second one waits for the first.
"""

import fcntl
import hashlib
import os
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Generator
from contextlib import contextmanager, suppress
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
VENV = ROOT / ".venv"
PYTHON = VENV / "bin" / "python"
LOCKS = {  # each includes the ones before it
    "runtime": ROOT / "requirements.lock",
    "dev": ROOT / "requirements-dev.lock",
    "heavy": ROOT / "requirements-heavy.lock",
}
EXPECT = {"runtime": "20 s", "dev": "half a minute", "heavy": "a minute"}
OUTPUT_LINES_MAX = 40
OWNER_HINT = (
    f'Use a clone of your own, or take this one over: sudo chown -R "$(id -un)" {shlex.quote(str(ROOT))}'
)


class SetupError(Exception):
    """Raised if a step of the installation failed. The text names the step, and contains its output and a
    hint."""


def main(arguments: list[str]) -> int:
    if len(arguments) == 2 and arguments[0] == "check" and arguments[1] in LOCKS:
        return 0 if is_current(arguments[1], _version_here()) else 1
    if len(arguments) != 1 or arguments[0] not in LOCKS:
        print(__doc__, file=sys.stderr)
        return 2
    try:
        with _alone():
            prepare(arguments[0])
    except SetupError as error:
        print(f"\n{error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("\ninterrupted; run the same command again to continue", file=sys.stderr)
        return 130
    return 0


def is_current(kind: str, version: str) -> bool:
    """Whether `.venv` has the packages for `kind`, for this Python and this path."""
    with suppress(OSError):
        return _stamp_path(kind).read_text() == _stamp(kind, version)
    return False


def prepare(kind: str) -> None:
    """Install the packages for `kind` (a key of LOCKS), unless they are installed already. Raises
    SetupError if this fails."""
    version = _usable_version()
    if version is not None and is_current(kind, version):
        return
    folder = VENV if VENV.exists() else ROOT
    if not os.access(folder, os.W_OK):
        raise SetupError(f"Dayfly could not be set up: {folder} is not writable.\n{OWNER_HINT}")
    start = time.monotonic()
    _say(f"setting up Dayfly (once, about {EXPECT[kind]}) ")
    for each in LOCKS:  # an interrupted installation must not look complete
        _stamp_path(each).unlink(missing_ok=True)
    if version is None:
        _step("making .venv", [sys.executable, "-m", "venv", "--clear", str(VENV)])
        version = _version_here()
    pip = [str(PYTHON), "-I", "-m", "pip", "--disable-pip-version-check", "--no-input", "install"]
    if kind == "dev":
        # The quick tests import only a small part of these packages, which Python compiles on first use.
        pip.append("--no-compile")
    # The lock file lists all dependencies. If an old pip resolves them again, it picks the newest release for
    # one with an extra, such as `hypercorn[trio]`, and then refuses that release for its lack of a hash.
    _step("installing the packages", [*pip, "--no-deps", "--require-hashes", "-r", str(LOCKS[kind])])
    for each in LOCKS:
        _stamp_path(each).write_text(_stamp(each, version))
        if each == kind:
            break
    _say(f" done ({time.monotonic() - start:.0f} s)\n")


def _stamp_path(kind: str) -> Path:
    return VENV / f".dayfly-{kind}"


def _stamp(kind: str, version: str) -> str:
    lock = hashlib.sha256(LOCKS[kind].read_bytes()).hexdigest()
    return f"{lock} {version} {VENV}\n"


def _version_here() -> str:
    return ".".join(map(str, sys.version_info[:3]))


def _usable_version() -> str | None:
    """Return the Python version of `.venv`, or None if it must be made anew."""
    code = "import sys, pip; print(*sys.version_info[:3], sep='.')"
    try:
        ran = subprocess.run([PYTHON, "-I", "-c", code], capture_output=True, text=True, check=True)
    except OSError, subprocess.CalledProcessError:
        return None
    version = ran.stdout.strip()
    numbers = tuple(map(int, version.split(".")))
    # If the user has set PYTHON, `.venv` must have the same version. Otherwise any version that is new enough
    # will do.
    suits = numbers[:2] == sys.version_info[:2] if os.environ.get("PYTHON") else numbers >= (3, 15)
    return version if suits else None


@contextmanager
def _alone() -> Generator[None]:
    """Hold the installation lock, which the kernel releases if we are killed."""
    with LOCKS["runtime"].open() as file:
        with suppress(OSError):  # this file system has no locks
            fcntl.flock(file, fcntl.LOCK_EX)
        yield


def _step(name: str, command: list[str]) -> None:
    """Run a command, showing its output only if it fails."""
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output) as process:
            while True:
                _say(".")
                try:
                    code = process.wait(timeout=1.0)
                    break
                except subprocess.TimeoutExpired:
                    pass
        if code != 0:
            output.seek(0)
            written = "".join(output.readlines()[-OUTPUT_LINES_MAX:])
            raise SetupError(f"{written}\nDayfly could not be set up: {name} failed.\n{_hint(written)}")


def _hint(written: str) -> str:
    if "ensurepip" in written or "No module named venv" in written:
        return "This Python lacks venv. On Debian and Ubuntu: apt install python3.15-venv"
    if "THESE PACKAGES DO NOT MATCH THE HASHES" in written:
        return "A package differs from the one in the lock file. Do not use this package index."
    if "Failed building wheel" in written:
        return (
            "A package has no wheel for this machine, so it needs a C compiler.\n"
            "On Debian and Ubuntu: apt install build-essential python3.15-dev libffi-dev\n"
            "If the package is cryptography, it also needs Rust; see docs/install.md."
        )
    if f"Permission denied: '{VENV}" in written:
        return OWNER_HINT
    # An interrupted set-up can leave half of pip. We never delete `.venv` for that, because it may be the
    # user's own, or in use by a launcher.
    return f"Check the network connection, then run the same command again. If that fails too, delete {VENV}"


def _say(text: str) -> None:
    print(text, end="", file=sys.stderr, flush=True)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
