"""Build earlier releases from their commits. Their nodes run with the packages of this environment."""

import fcntl
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path
from unittest import SkipTest

from platformdirs import user_cache_path

from tests.processes import ROOT, shared_folder

COMMITS = dict(line.split() for line in Path(__file__).with_name("commits.txt").read_text().splitlines())
"""The commit of each release that tests run, oldest first."""

LAST = list(COMMITS)[-1]

CACHE = user_cache_path("dayfly-tests") / "releases"


class NoHistory(SkipTest):
    """The checkout lacks a release's commit. pytest reports a skip, and the benches need not import it."""


def require_history(release):
    """Raise `NoHistory` unless git has the commit of a release."""
    commit = COMMITS[release]
    try:
        subprocess.run(["git", "cat-file", "-e", commit], cwd=ROOT, check=True, capture_output=True)
    except FileNotFoundError, subprocess.CalledProcessError:
        raise NoHistory(
            f"release {release} is built from the git history, which lacks commit {commit[:8]} here; "
            "use a full clone, or run `git fetch --unshallow`"
        ) from None


def unpack(folder, release=None):
    """Link the packages of a release, by default the last one, into `folder`. Return `folder`.

    All tests of a run share the files, so that Python compiles each release once. Do not change them.
    """
    release = release or LAST
    require_history(release)  # Also with a cached wheel, so that the cache never decides which tests run.
    wheel = CACHE / f"{COMMITS[release]}.whl"
    unpacked = shared_folder() / release
    CACHE.mkdir(parents=True, exist_ok=True)
    with wheel.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not wheel.exists():
            _build(COMMITS[release], wheel)
        if not unpacked.exists():
            with zipfile.ZipFile(wheel) as archive:
                archive.extractall(unpacked)
    folder.mkdir(parents=True, exist_ok=True)
    for entry in unpacked.iterdir():
        (folder / entry.name).symlink_to(entry)
    return folder


def _build(commit, wheel):
    """Build a commit's wheel. It is renamed into place, so an interrupted build caches nothing."""
    with tempfile.TemporaryDirectory(dir=wheel.parent) as source:
        archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
        subprocess.run(["tar", "-xf", "-"], input=archive, cwd=source, check=True)
        build = [sys.executable, "-m", "hatchling", "build", "--target", "wheel"]
        done = subprocess.run(build, cwd=source, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        (built,) = Path(source, "dist").iterdir()
        built.replace(wheel)
