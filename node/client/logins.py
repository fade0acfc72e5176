"""What `dayfly login` remembers, in a file that only the user can read."""

import os
from collections.abc import Sequence
from hashlib import sha256
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from node.client.request import BadOption
from node.settings.folders import state_folder
from node.settings.key_files import KeyFileError, open_secret

VERSION = 1

FILE_BYTES_MAX = 1024 * 1024


class Login(msgspec.Struct, frozen=True):
    """`fingerprint` pins the certificate. Without it, `ca` or else the system's authorities vouch for it."""

    url: str
    token: str
    fingerprint: str = ""
    ca: str = ""

    def __repr__(self) -> str:
        return self.url

    def serves(self, url: str) -> bool:
        """`http://` also finds a login over HTTPS, because a bare host stands for it. Never the reverse."""
        return same_port(url, self.url) and urlsplit(url).scheme in ("http", urlsplit(self.url).scheme)


class _Version(msgspec.Struct):
    version: int


class _File(_Version):
    logins: list[Login]


def same_port(one: str, other: str) -> bool:
    try:
        a, b = urlsplit(one), urlsplit(other)
        ports = {url.port or (443 if url.scheme == "https" else 80) for url in (a, b)}
    except ValueError:
        return False
    return a.hostname == b.hostname and len(ports) == 1


def fingerprint_of(der: bytes) -> str:
    """As browsers and `openssl x509 -fingerprint -sha256` show it."""
    return sha256(der).digest().hex(":").upper()


def logins_path() -> Path:
    # Not in the config folder, which people publish with their dotfiles.
    return state_folder() / "logins.json"


def read_logins() -> list[Login]:
    """Return them with the latest last. Raises BadOption."""
    try:
        path = logins_path()
    except RuntimeError:  # no home folder
        return []
    if not (path.is_absolute() and os.path.exists(path)):
        return []
    try:
        with open_secret(path) as file:
            data = file.read(FILE_BYTES_MAX)
        if msgspec.json.decode(data, type=_Version).version != VERSION:
            raise BadOption(f"{path} is from a later release; upgrade, or type: dayfly logout --all")
        return msgspec.json.decode(data, type=_File).logins
    except KeyFileError as error:
        raise BadOption(str(error)) from None
    except (msgspec.DecodeError, UnicodeDecodeError):
        raise BadOption(f"{path} is damaged; type `dayfly logout --all`, and log in again") from None


def write_logins(logins: Sequence[Login]) -> None:
    """Raises BadOption."""
    from storage.data_dir import replace_file  # other commands do not need `storage`

    try:
        path = logins_path()
        if not path.is_absolute():
            raise RuntimeError("this user has no home folder")
        if not logins:
            path.unlink(missing_ok=True)
            return
        path.parent.mkdir(0o700, parents=True, exist_ok=True)
        replace_file(path, msgspec.json.encode(_File(VERSION, list(logins))))
    except (OSError, RuntimeError) as error:
        raise BadOption(f"cannot save the logins: {error}; XDG_STATE_HOME names another folder") from None
