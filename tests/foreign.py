"""Install and run programs that nobody here wrote, each in an environment of its own."""

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

INSTALL_S = 900.0
"""How long an installation may take. The machine may be busy."""


def install(*command: str | Path, cwd: Path | None = None) -> None:
    """Run an installer. Skip the test if it fails, because there may be no package index."""
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, timeout=INSTALL_S)
    if done.returncode:
        pytest.skip(f"cannot install the client: {done.stderr[-300:]}")


def python_with(folder: Path, python: str, *packages: str) -> Path:
    """Make a Python environment with some packages. Return its interpreter."""
    install(python, "-m", "venv", folder)
    install(folder / "bin" / "pip", "install", "--quiet", "--disable-pip-version-check", *packages)
    return folder / "bin" / "python"


def run(interpreter: Path | str, script: str, *arguments: object, cwd: Path | None = None) -> Any:
    """Run a script in an environment of its own. Return what it prints on its last line, as JSON."""
    flag = "-c" if "python" in str(interpreter) else "-e"
    done = subprocess.run(
        [interpreter, flag, script, *map(str, arguments)],
        cwd=cwd,
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return json.loads(done.stdout.splitlines()[-1])
