"""The user's folders, where each system expects them. None is created here.

Windows and macOS use one folder for several of these purposes, so names in them must differ.

`sudo -E` and `su -m` leave HOME as it is, and a file of root in these folders would lock their user out. So
the folders that Dayfly writes to then raise ForeignHome. Like a missing home folder, that is a RuntimeError.
"""

import os
from contextlib import suppress
from pathlib import Path

from platformdirs import PlatformDirs

from node.system import is_login_owner, user_id

# Not roaming: a node's data and keys belong to one machine.
_FOLDERS = PlatformDirs("dayfly", appauthor=False)


class ForeignHome(RuntimeError):
    """The message names the path and the fix."""


def sudo_problem(path: Path) -> str:
    """Return why root must not use `path`, or "". What root already owns in another user's home is fine."""
    if user_id() != 0:
        return ""
    with suppress(OSError, RuntimeError, KeyError):  # KeyError: the home's owner has no name
        home = Path.home()
        is_foreign = path.absolute().is_relative_to(home) and _owner_became_root(home)
        if is_foreign and not (os.path.exists(path) and path.stat().st_uid == 0):
            fix = "run the command without sudo, or with root's own home: sudo -H"
            return f"you are root, but {path} is in another user's home; {fix}"
    return ""


def _owner_became_root(home: Path) -> bool:
    """Return whether the owner of `home` runs this process as root.

    Ownership alone says too little: in a container, root's HOME is often a volume of another uid.
    """
    owner = home.stat().st_uid
    return owner != 0 and (os.environ.get("SUDO_UID") == str(owner) or is_login_owner(home))


def for_writing(path: Path) -> Path:
    """Return `path`. Raises ForeignHome."""
    if problem := sudo_problem(path):
        raise ForeignHome(problem)
    return path


def cache_folder() -> Path:
    return for_writing(_FOLDERS.user_cache_path)


def config_folder() -> Path:
    return _FOLDERS.user_config_path


def data_folder() -> Path:
    return for_writing(_FOLDERS.user_data_path)


def log_folder() -> Path:
    return for_writing(_FOLDERS.user_log_path)


def state_folder(*, writing: bool = True) -> Path:
    return for_writing(_FOLDERS.user_state_path) if writing else _FOLDERS.user_state_path
