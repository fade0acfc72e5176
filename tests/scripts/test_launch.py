"""Test the scripts that a new user runs first. They must work from any folder, install packages only once,
and explain errors.

Creating a complete environment would take too long. So the tests copy the scripts, use the interpreter and
the packages of this test run as `.venv`, and an empty list of packages to install.
"""

import filecmp
import hashlib
import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import zipfile
from concurrent.futures import ThreadPoolExecutor
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.foreign import need
from tests.installed import git_url

ROOT = Path(__file__).parents[2]
SETTING_UP = "setting up Dayfly"

# Without this capability, root obeys the permissions of files.
AS_USER = ["setpriv", "--bounding-set=-dac_override"] if os.geteuid() == 0 else []

Ended = subprocess.CompletedProcess[str]


def run(command: list[str | Path], **more: str) -> Ended:
    """Run a script from the root folder, because it must work from every folder."""
    environment = {k: v for k, v in os.environ.items() if k not in ("PYTHON", "PYTHONPATH")}
    return subprocess.run(
        command, cwd="/", env=environment | more, capture_output=True, text=True, timeout=100, check=False
    )


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """Provide a copy of the scripts with empty lock files. Its environment exists but is not marked as
    installed."""
    scripts, venv = tmp_path / "scripts", tmp_path / ".venv"
    shutil.copytree(ROOT / "scripts", scripts)
    (tmp_path / "requirements.lock").write_text("# nothing\n")
    (tmp_path / "requirements-dev.lock").write_text("# nothing either\n")
    (venv / "bin").mkdir(parents=True)
    (venv / "bin" / "python").symlink_to(Path(sys.executable).resolve())
    (venv / "lib").symlink_to(Path(sys.prefix) / "lib")
    shutil.copy(Path(sys.prefix) / "pyvenv.cfg", venv)
    return tmp_path


def prepare(checkout: Path, kind: str = "runtime", **more: str) -> Ended:
    """Call `prepare` in the copied scripts, as all scripts do first."""
    script = checkout / "scripts" / "prepare"
    script.write_text(f'#!/bin/sh\nset -eu\n. "{checkout}/scripts/environment.sh"\nprepare {kind}\n')
    script.chmod(0o755)
    need(*AS_USER[:1])
    return run([*AS_USER, script], **more)


@pytest.mark.heavy
def test_launch_works_from_any_folder() -> None:
    """`--help` must show the help text of `dayfly demo`, although the current folder is a different one."""
    ended = run([ROOT / "scripts" / "launch", "--help"])
    assert ended.returncode == 0, ended.stderr
    assert "--http-port" in ended.stdout


@pytest.mark.usefixtures("package_index")
def test_dayfly_works_by_a_link_and_is_set_up_once(tmp_path: Path) -> None:
    """The script works through a symbolic link, and the second run installs nothing."""
    (tmp_path / "dayfly").symlink_to(ROOT / "scripts" / "dayfly")
    assert run([tmp_path / "dayfly", "--version"]).returncode == 0
    ended = run([tmp_path / "dayfly", "--version"])
    assert ended.stdout.startswith("dayfly, version ")
    assert ended.stderr == ""


@pytest.mark.heavy
def test_modules_in_the_current_folder_are_not_taken_for_ours(tmp_path: Path) -> None:
    """A file `node.py` in the current folder must not be imported."""
    (tmp_path / "node.py").write_text("raise SystemExit('the wrong one')\n")
    ended = subprocess.run(
        [ROOT / "scripts" / "dayfly", "--version"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert (ended.returncode, ended.stderr) == (0, "")


@pytest.mark.heavy
def test_setting_up_happens_once_and_again_for_a_new_lock(checkout: Path) -> None:
    """The second call prints nothing. A changed lock file causes a new installation."""
    first, second = prepare(checkout), prepare(checkout)
    assert (first.returncode, second.returncode) == (0, 0), first.stderr
    assert SETTING_UP in first.stderr
    assert second.stderr == ""
    (checkout / "requirements.lock").write_text("# nothing, in other words\n")
    assert SETTING_UP in prepare(checkout).stderr
    assert prepare(checkout).stderr == ""


@pytest.mark.heavy
def test_what_is_installed_for_development_serves_for_running(checkout: Path) -> None:
    """The packages for `dev` include those for `runtime`, but not the reverse."""
    assert SETTING_UP in prepare(checkout, "dev").stderr
    assert prepare(checkout, "runtime").stderr == ""
    (checkout / ".venv" / ".dayfly-dev").unlink()
    assert SETTING_UP in prepare(checkout, "dev").stderr


@pytest.mark.heavy
def test_two_at_once_set_up_once(checkout: Path) -> None:
    """The second process waits for the first and then has nothing to install."""
    prepare(checkout, PYTHON="/nonexistent")  # only writes the script
    with ThreadPoolExecutor(4) as pool:
        ended = list(pool.map(run, [[checkout / "scripts" / "prepare"]] * 4))
    assert [e.returncode for e in ended] == [0, 0, 0, 0], ended
    assert sum(SETTING_UP in e.stderr for e in ended) == 1


@pytest.mark.heavy
def test_a_failing_installation_shows_why_and_is_tried_again(checkout: Path) -> None:
    """The output of pip appears only after a failure. The next call tries again."""
    nowhere = hashlib.sha256(b"").hexdigest()
    (checkout / "requirements.lock").write_text(f"dayfly-needs-no-such==1 --hash=sha256:{nowhere}\n")
    for _ in range(2):
        ended = prepare(checkout, PIP_NO_INDEX="1", PIP_FIND_LINKS=str(checkout), PIP_CONFIG_FILE=os.devnull)
        assert ended.returncode == 1
        assert "No matching distribution found for dayfly-needs-no-such==1" in ended.stderr
        assert "could not be set up: installing the packages failed" in ended.stderr
        assert "Check the network" in ended.stderr


def with_own_packages(checkout: Path) -> Path:
    """Give the copy's `.venv` an empty folder of packages in place of this run's, and return the folder."""
    (checkout / ".venv/lib").unlink()
    (packages := Path(sysconfig.get_path("purelib", "venv", {"base": checkout / ".venv"}))).mkdir(
        parents=True
    )
    return packages


def write_wheel(folder: Path, name: str, version: int, metadata: str = "") -> str:
    """Write the wheel of an empty package, and return its line for a lock file."""
    info = f"{name}-{version}.dist-info"
    with zipfile.ZipFile(wheel := folder / f"{name}-{version}-py3-none-any.whl", "w") as archive:
        archive.writestr(f"{name}/__init__.py", "")
        archive.writestr(
            f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{metadata}"
        )
        archive.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        archive.writestr(f"{info}/RECORD", "")
    return f"{name}=={version} --hash=sha256:{hashlib.sha256(wheel.read_bytes()).hexdigest()}\n"


@pytest.mark.heavy
def test_a_newer_release_of_a_locked_package_changes_nothing(checkout: Path) -> None:
    """quart-trio needs `hypercorn[trio]`. For such an extra, the resolver of Debian 12's pip picks the
    newest release in spite of the lock file, and then refuses it."""
    lock = write_wheel(checkout, "app", 1, "Requires-Dist: server[trio]\n")
    lock += write_wheel(checkout, "server", 1, "Provides-Extra: trio\n")
    write_wheel(checkout, "server", 2, "Provides-Extra: trio\n")
    (checkout / "requirements.lock").write_text(lock)
    packages = with_own_packages(checkout)
    (packages / "pip").symlink_to(Path(find_spec("pip").origin).parent)
    ended = prepare(checkout, PIP_NO_INDEX="1", PIP_FIND_LINKS=checkout.as_uri())
    assert ended.returncode == 0, ended.stderr
    assert {each.stem for each in packages.glob("*.dist-info")} == {"app-1", "server-1"}


def test_after_an_interrupted_unpacking_of_pip_the_last_line_names_the_cure(checkout: Path) -> None:
    """This half of pip can be imported, but not run."""
    (pip := with_own_packages(checkout) / "pip").mkdir()
    (pip / "__init__.py").touch()
    ended = prepare(checkout)
    assert ended.returncode == 1
    assert ended.stderr.endswith(f"If that fails too, delete {checkout}/.venv\n")
    assert (pip / "__init__.py").exists()  # A .venv without a stamp may be the user's own.


def assert_names_the_owner(ended: Ended, checkout: Path) -> None:
    assert ended.returncode == 1
    assert shlex.split(ended.stderr.splitlines()[-1])[-5:] == [
        "sudo",
        "chown",
        "-R",
        "$(id -un)",
        str(checkout),
    ]
    assert "network" not in ended.stderr


def test_a_clone_that_is_not_writable_is_named(checkout: Path) -> None:
    """This is the result of `sudo git clone`."""
    shutil.rmtree(checkout / ".venv")
    checkout.chmod(0o555)
    assert_names_the_owner(ended := prepare(checkout), checkout)
    assert f"{checkout} is not writable" in ended.stderr


@pytest.mark.heavy
def test_a_venv_that_is_not_writable_is_named_only_if_packages_are_missing(checkout: Path) -> None:
    """This is the result of `sudo ./scripts/launch`. The launcher still runs, also in a read-only clone."""
    assert prepare(checkout).returncode == 0
    (checkout / ".venv").chmod(0o555)
    assert_names_the_owner(ended := prepare(checkout, "dev"), checkout)
    assert f"{checkout}/.venv is not writable" in ended.stderr
    assert "Traceback" not in ended.stderr
    checkout.chmod(0o555)
    for ended in (prepare(checkout), prepare(checkout, PYTHON=sys.executable)):
        assert (ended.returncode, ended.stderr) == (0, "")


@pytest.mark.heavy
def test_a_writable_venv_is_set_up_in_a_clone_that_is_not(checkout: Path) -> None:
    checkout.chmod(0o555)
    assert prepare(checkout).returncode == 0


@pytest.mark.heavy
def test_a_folder_in_the_venv_that_is_not_writable_is_named(checkout: Path) -> None:
    """`sudo ./scripts/test` leaves such folders in the user's own `.venv`."""
    (checkout / "requirements.lock").write_text(write_wheel(checkout, "tiny", 1))
    packages = with_own_packages(checkout)
    (packages / "pip").symlink_to(Path(find_spec("pip").origin).parent)
    (packages / "tiny").mkdir(0o555)
    assert_names_the_owner(prepare(checkout, PIP_NO_INDEX="1", PIP_FIND_LINKS=checkout.as_uri()), checkout)


@pytest.mark.heavy
def test_a_clone_by_git_for_windows_has_the_same_bytes_and_its_scripts_start(tmp_path: Path) -> None:
    """Git for Windows sets `core.autocrlf`. Some samples have CRLF on purpose, and must keep it."""
    need("git")
    origin, clone = git_url(tmp_path).removeprefix("git+"), tmp_path / "clone"
    subprocess.run(["git", "clone", "--quiet", "-c", "core.autocrlf=true", origin, clone], check=True)
    assert run([clone / "scripts/test", "--help"]).returncode == 0
    assert "needs Python 3.15" in run([clone / "scripts/launch"], PYTHON="/nonexistent").stderr
    names = subprocess.check_output(["git", "ls-files", "-z"], cwd=clone, text=True).split("\0")[:-1]
    assert filecmp.cmpfiles(ROOT, clone, names, shallow=False) == (names, [], [])


# A build backend whose package needs a compiler that is not there.
BACKEND = """
import os, subprocess
def prepare_metadata_for_build_wheel(folder, config_settings=None):
    os.mkdir(f"{folder}/native-1.dist-info")
    with open(f"{folder}/native-1.dist-info/METADATA", "w") as file:
        file.write("Metadata-Version: 2.1\\nName: native\\nVersion: 1\\n")
    return "native-1.dist-info"
def build_wheel(*arguments):
    subprocess.run(["/no/gcc"])
"""


@pytest.mark.heavy
def test_a_package_that_cannot_be_compiled_names_the_compiler(checkout: Path) -> None:
    (source := checkout / "native-1").mkdir()
    (source / "backend.py").write_text(BACKEND)
    (source / "pyproject.toml").write_text(
        '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
    )
    archive = Path(shutil.make_archive(str(source), "gztar", checkout, source.name))
    digest = hashlib.sha256(archive.read_bytes()).hexdigest()
    (checkout / "requirements.lock").write_text(f"native==1 --hash=sha256:{digest}\n")
    ended = prepare(checkout, PIP_NO_INDEX="1", PIP_FIND_LINKS=str(checkout), PIP_CONFIG_FILE=os.devnull)
    assert ended.returncode == 1
    assert "needs a C compiler" in ended.stderr
    assert "Check the network" not in ended.stderr


@pytest.mark.parametrize("version", ["2.7.18", "3.9.18", "3.11.2", "3.14.7"])
def test_a_python_that_is_too_old_is_named(checkout: Path, version: str) -> None:
    """The message names the Python that was found and its version, and says what to do. Nothing is
    installed."""
    old = checkout / "old-python"
    old.write_text(f"#!/bin/sh\necho {version}\n")
    old.chmod(0o755)
    ended = prepare(checkout, PYTHON=str(old))
    assert ended.returncode == 1
    assert "needs Python 3.15 or newer" in ended.stderr
    assert f"{old} is {version}" in ended.stderr
    assert "uv python install 3.15" in ended.stderr
    assert not list((checkout / ".venv").glob(".dayfly-*"))


@pytest.mark.heavy
def test_a_venv_of_an_older_python_is_made_anew(checkout: Path) -> None:
    with_own_packages(checkout)
    (python := checkout / ".venv/bin/python").unlink()
    python.write_text('#!/bin/sh\n[ "$2" = -c ] && echo 3.14.7\n')
    python.chmod(0o755)
    ended = prepare(checkout)
    assert ended.returncode == 0, ended.stderr
    assert python.is_symlink()
    assert prepare(checkout).stderr == ""


@pytest.mark.heavy
def test_a_new_lock_is_installed_although_python_is_not_on_the_path(checkout: Path) -> None:
    """So it is under cron, if the only Python that is new enough lies in the user's home."""
    assert prepare(checkout).returncode == 0
    (checkout / "requirements.lock").write_text("# a new one\n")
    (old := checkout / "bin").mkdir()
    for name in ("python3", "python3.15"):
        (old / name).touch(0o755)
        (old / name).write_text("#!/bin/sh\necho 3.11.2\n")
    ended = prepare(checkout, PATH=f"{old}:/usr/bin:/bin")
    assert (ended.returncode, SETTING_UP in ended.stderr) == (0, True), ended.stderr


def test_test_explains_itself_and_refuses_what_it_does_not_know() -> None:
    """`--help` describes this script, not pytest. An unknown step is a usage error."""
    script = ROOT / "scripts" / "test"
    helped, refused = run([script, "--help"]), run([script, "--only", "luck"])
    assert helped.returncode == 0
    assert "--only lint|types|tests" in helped.stdout
    assert refused.returncode == 2
    assert "--only lint|types|tests" in refused.stderr
