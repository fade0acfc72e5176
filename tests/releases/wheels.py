"""The code of earlier releases. Their nodes run with the packages of this environment."""

import fcntl
import zipfile
from pathlib import Path

from tests.processes import shared_folder

HERE = Path(__file__).parent


def unpack(folder, release=None):
    """Link the packages of a release from `code/`, or of the last one, into `folder`. Return `folder`.

    All tests of a run share the files, so that Python compiles each release once. Do not change them.
    """
    (wheel,) = HERE.glob(f"code/{release}.whl" if release else "*.whl")
    unpacked = shared_folder() / wheel.stem
    with wheel.open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        if not unpacked.exists():
            with zipfile.ZipFile(file) as archive:
                archive.extractall(unpacked)
    folder.mkdir(parents=True, exist_ok=True)
    for entry in unpacked.iterdir():
        (folder / entry.name).symlink_to(entry)
    return folder
