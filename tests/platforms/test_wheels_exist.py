"""The index has wheels of all dependencies for other machines."""

import subprocess
import sys
import venv
from pathlib import Path

import pytest

from tests.processes import ROOT

pytestmark = [pytest.mark.release, pytest.mark.usefixtures("package_index")]

MACHINES = (
    "aarch64-apple-darwin",
    "x86_64-apple-darwin",
    "x86_64-pc-windows-msvc",
    "aarch64-manylinux_2_28",
    "x86_64-unknown-linux-musl",
)


@pytest.fixture(scope="module")
def uv(package_index: None, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Unlike pip, uv evaluates environment markers for another machine."""
    folder = tmp_path_factory.mktemp("uv")
    venv.create(folder)
    pip = [sys.executable, "-m", "pip", "--python", folder / "bin" / "python"]
    subprocess.run([*pip, "install", "--quiet", "uv"], check=True)
    return folder / "bin" / "uv"


def resolve(uv: Path, machine: str, *arguments: str) -> set[str]:
    command = [uv, "pip", "compile", "--no-header", "--no-annotate", "--python", sys.executable]
    command += ["--python-platform", machine, "--python-version", "3.15", *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return set(done.stdout.split())


@pytest.mark.parametrize("machine", MACHINES)
@pytest.mark.parametrize(
    "source", ["pyproject.toml --extra s3 --extra mqtt --extra amqp --extra notify", "requirements-s3.lock"]
)
def test_the_newest_allowed_versions_have_wheels(uv: Path, source: str, machine: str) -> None:
    """pip takes the newest version even if only an older one has a wheel, so both answers must agree.

    uv also obeys our `constraint-dependencies`, which pip does not read. So for an Intel Mac, this says
    nothing about a plain `pip install .`, which needs `--prefer-binary` there.
    """
    wheels = resolve(uv, machine, *source.split(), "--only-binary", ":all:")
    assert any(pin.startswith("cryptography==") for pin in wheels)
    assert wheels == resolve(uv, machine, *source.split())
