"""Run commands on the minimal Debian that `.ci/install --release` makes. It has only a Python in /usr/local.

The user is not root, and the only network is the machine's own loopback. So pip installs from a folder.
"""

import subprocess
from pathlib import Path

from tests.foreign import TOOLS, need
from tests.processes import ROOT

SYSTEM = TOOLS / "bare"
USER = "65534:65534"

# The user cannot change the system's own files, so it needs no copy.
ENTER = f"""
system=$1 home=$2 folder=$3
shift 3
mount --bind "$system" "$system"
cd "$system"
mount --bind "$home" home
mount --rbind /dev dev
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
mount -t tmpfs tmpfs tmp
ip link set lo up
chroot --userspec={USER} . env -i --chdir="/home/$folder" HOME=/home PATH=/usr/local/bin:/usr/bin \\
    PIP_NO_INDEX=1 PIP_FIND_LINKS=/home/wheels "$@"
exit # This line keeps the shell as process 1, which reaps orphans.
"""


def bare_machine(home: Path, folder: Path) -> list[str | Path]:
    """Give `home` to the machine's user. Return a prefix that runs a command there, in `folder` of `home`."""
    need(python := SYSTEM / "usr/local/bin/python3", "unshare", "ip", "chroot")
    download = [python, "-B", "-m", "pip", "download", "--quiet", "--dest", home / "wheels"]
    subprocess.run([*download, "--no-deps", "-r", ROOT / "requirements-dev.lock"], check=True)
    subprocess.run(["chown", "-R", USER, home], check=True)
    unshare = ["unshare", "--mount", "--net", "--pid", "--kill-child"]
    return [*unshare, "sh", "-ec", ENTER, "sh", SYSTEM, home, folder]
