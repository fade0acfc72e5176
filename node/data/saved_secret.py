"""The secret that signs sessions on a node without a cluster key."""

import secrets
from pathlib import Path

from eventbus.log import Logger
from node.settings.folders import state_folder
from node.settings.key_files import KeyFileError, open_secret
from storage.data_dir import replace_file
from storage.system import make_directory

FILE_NAME = "session-secret-1"  # the number is the version of the format
SECRET_BYTES = 32

_log = Logger("dayfly.node")


def saved_secret(data_dir: Path | None) -> bytes:
    """Read or create it, in the user's state folder if there is no data directory."""
    new = secrets.token_bytes(SECRET_BYTES)
    try:
        path = (data_dir or state_folder()) / FILE_NAME
        if not path.is_absolute() and data_dir is None:
            raise RuntimeError("the user has no home folder")
        if path.exists():
            with open_secret(path) as file:
                if len(saved := file.read(SECRET_BYTES + 1)) == SECRET_BYTES:
                    return saved
        make_directory(path.parent)
        replace_file(path, new)
    except (OSError, RuntimeError, KeyFileError) as error:
        _log.warning("logins will end when the node stops", reason=str(error))
    return new
