"""The user's folders, where each system expects them. None is created here.

Windows and macOS use one folder for several of these purposes, so names in them must differ.
"""

from pathlib import Path

from platformdirs import PlatformDirs

# Not roaming: a node's data and keys belong to one machine.
_FOLDERS = PlatformDirs("dayfly", appauthor=False)


def cache_folder() -> Path:
    return _FOLDERS.user_cache_path


def config_folder() -> Path:
    return _FOLDERS.user_config_path


def data_folder() -> Path:
    return _FOLDERS.user_data_path


def log_folder() -> Path:
    return _FOLDERS.user_log_path


def state_folder() -> Path:
    return _FOLDERS.user_state_path
