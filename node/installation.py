"""How this copy of Dayfly was installed, so that advice names commands that work there.

The Dockerfile and the build of the Debian package write `MARK` into their virtual environments. A container
into which somebody has installed Dayfly with pip has no mark, and counts as an ordinary machine.
"""

import sys
from pathlib import Path

MARK = "dayfly-installation"


def in_image() -> bool:
    return _read_mark() == "image"


def in_debian_package() -> bool:
    return _read_mark() == "debian"


def _read_mark() -> str:
    try:
        return Path(sys.prefix, MARK).read_text(encoding="ascii").strip()
    except OSError, ValueError:
        return ""


def extras_advice(extras: str) -> str:
    """Return how to get extras, such as `amqp,s3`. Neither the image nor the package can take one later."""
    pipx = f"pipx install --force '.[{extras}]'"
    if in_image() and extras == "s3":
        return "build the image with: --build-arg LOCK=requirements-s3.lock"
    if in_image():
        return f"the image cannot have it, so install Dayfly on the host, in a clone, with: {pipx}"
    if in_debian_package():
        # The system service cannot read home folders. It will run the new copy, which must keep Apprise.
        pipx = f"pipx install --force --python python3.15 '.[notify,{extras}]'"
        return f"install it in a clone with: sudo PIPX_HOME=/opt/pipx PIPX_BIN_DIR=/usr/local/bin {pipx}"
    return f"install it in a clone with: {pipx} (or pip install '.[{extras}]')"
