"""Run other people's programs. `.ci/install` installs them; a test only asks for them."""

import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

TOOLS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "dayfly-tests"
"""Where `.ci/install` puts what is no Debian package. tests/conftest.py adds its `bin` to the PATH."""


def need(*programs: str | Path) -> None:
    """Skip the test if a program is missing. In CI that fails it."""
    if missing := [str(program) for program in programs if shutil.which(program) is None]:
        pytest.skip(f"not installed: {', '.join(missing)}; run .ci/install")


def need_constant(module: ModuleType, name: str) -> int:
    """Return a constant that a build of Python may lack, or skip the test. In CI that fails it."""
    if not hasattr(module, name):
        pytest.skip(f"this Python lacks {module.__name__}.{name}")
    return getattr(module, name)


def python(script: str, *arguments: object, cwd: Path | None = None) -> Any:
    """Run a script with the packages of `.ci/clients.in`. Return its last line of output, parsed as JSON."""
    need("clients-python")
    return _last_line(["clients-python", "-I", "-c", script, *arguments], cwd)


def javascript(script: str, *arguments: object, cwd: Path = TOOLS) -> Any:
    """Like `python`, with the packages of `.ci/package.json`. In another `cwd` only `require` finds them."""
    return _last_line([*node_js(), script, *arguments], cwd)


def node_js() -> tuple[str, ...]:
    """Return the command that runs its next argument as a script, with the packages of `.ci/package.json`."""
    need("node")
    if not (TOOLS / "node_modules").exists():
        pytest.skip("not installed: the packages of .ci/package.json; run .ci/install")
    return ("env", f"NODE_PATH={TOOLS / 'node_modules'}", "node", "-e")


def go(source: str, *arguments: object) -> str:
    """Compile and run a Go program that needs only the standard library. Return its output."""
    need("go")
    # Without cgo, the package `net` needs no C compiler.
    command = ["env", "CGO_ENABLED=0", f"GOCACHE={TOOLS / 'go'}", "go", "run"]
    return _run_source(command, "main.go", source, arguments)


def java(source: str, *arguments: object) -> str:
    """Like `go`, for a Java program whose first class has the method `main`."""
    need("java", "javac")
    return _run_source(["java", "-Dfile.encoding=UTF-8"], "Main.java", source, arguments)


def _run_source(command: list[str], name: str, source: str, arguments: tuple[object, ...]) -> str:
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, name).write_text(source, encoding="utf-8")
        return _output([*command, name, *arguments], Path(folder))


def _last_line(command: list[object], cwd: Path | None) -> Any:
    return json.loads(_output(command, cwd).splitlines()[-1])


def _output(command: list[object], cwd: Path | None) -> str:
    done = subprocess.run([*map(str, command)], cwd=cwd, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
