"""The code of earlier releases. Their nodes run with the packages of this environment."""

import zipfile
from pathlib import Path

HERE = Path(__file__).parent


def unpack(folder, release=None):
    """Unpack a release from `code/`, or the last one. Return `folder`."""
    (wheel,) = HERE.glob(f"code/{release}.whl" if release else "*.whl")
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(folder)
    return folder
