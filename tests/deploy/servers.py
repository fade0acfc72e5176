"""Boot copies of a system with systemd, on a network of their own. All changes stay in memory.

A copy sees only the root file system and none of our environment variables. So the tools of `.ci/install`,
`/etc/resolv.conf` and the settings of package indexes must be on that file system.
"""

import secrets
import shlex
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.foreign import need
from tests.processes import ROOT, wait_until

BOOT = """
mount -t tmpfs tmpfs "$1"
cd "$1"
mkdir changes work root
mount -t overlay -o lowerdir="$3",upperdir=changes,workdir=work overlay root
cd root
for folder in dev run tmp var/lib/containers var/lib/docker; do
    mkdir -p $folder
    mount -t tmpfs -o mode=755 tmpfs $folder
done
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty dev
mkdir dev/pts dev/shm checkout
mount -t devpts -o newinstance devpts dev/pts
ln -s pts/ptmx dev/ptmx
git -C "$2" ls-files -z | tar -C "$2" --null -T - -c | tar -C checkout -x

# Of the kernel's settings, the copy may change only those of its network and its cgroups.
mount -t proc proc proc
mount --bind proc/sys/net proc/sys/net
mount --rbind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup

# Until pivot_root, a write to one of these files could follow a link into the real system.
rm -f etc/machine-id etc/hostname etc/hosts
rm -rf etc/systemd/system/* etc/fstab usr/sbin/policy-rc.d
: > etc/machine-id
basename "$1" > etc/hostname
echo "127.0.0.1 localhost $(cat etc/hostname)" > etc/hosts
pivot_root . mnt
umount --lazy mnt
mount --make-rshared /
exec env -i container=test /lib/systemd/systemd --unit=basic.target
"""

BASH = "bash -e -o pipefail -O expand_aliases -c"


def typed(lines, shell=BASH, code=0):
    """Run lines until one fails, check the exit code, and return standard output."""
    command = ["timeout", "600", *shlex.split(shell), lines]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    print(f"$ {lines}\n{done.stdout}{done.stderr}")  # a loop that ends with `break` does not fail
    assert done.returncode == code
    return done.stdout


class Server:
    """A booted copy, with a root shell in a copy of the checkout. A `Page` can be typed on it."""

    port = 8080

    def __init__(self, pid):
        self.pid = pid
        environment = "HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin LC_ALL=C.UTF-8"
        self.shell = f"nsenter --target {pid} --all env -i {environment} {BASH}"

    def type(self, lines, code=0, online=False):
        """With `online`, the lines use the network of this machine, to reach a package index."""
        shell = self.shell.replace("--all", "--mount --pid") if online else self.shell
        return typed(f"cd /checkout\n{lines}", shell, code)

    def write(self, path, text, mode=0o644):
        self.type(f"printf %s {shlex.quote(text)} | install -D -m {mode:o} /dev/stdin {path}")


@contextmanager
def _booted(folder, system):
    folder.mkdir()
    mounts = subprocess.check_output(["findmnt", "-n", "-t", "cgroup2", "-o", "TARGET"], text=True)
    cgroup = Path(mounts.split()[0], f"dayfly-test-{secrets.token_hex(4)}")
    cgroup.mkdir()
    enter = f'echo $$ > {cgroup}/cgroup.procs; exec setpriv --pdeathsig KILL "$@"'
    unshare = ["unshare", "--mount", "--net", "--pid", "--uts", "--ipc", "--cgroup", "--kill-child"]
    command = ["sh", "-ec", enter, "sh", *unshare, "sh", "-ec", BOOT, "sh", folder, ROOT, system]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL) as process:
        try:
            children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
            wait_until(lambda: bool(children.read_text()), "the namespaces exist")
            server = Server(int(children.read_text()))
            # Until it is systemd, the process may still have the root folder of this machine.
            wait_until(lambda: Path(f"/proc/{server.pid}/comm").read_text() == "systemd\n", "systemd runs")
            server.type("until systemctl -q is-active basic.target; do sleep 0.2; done")
            yield server
        finally:
            process.kill()
            wait_until(lambda: "populated 0" in (cgroup / "cgroup.events").read_text(), "the copy has ended")
            subprocess.run(["find", cgroup, "-type", "d", "-delete"], check=True)


@contextmanager
def servers(folder, *names, system="/"):
    """Provide a copy of `system` for each name. Their addresses are 10.0.0.1, 10.0.0.2 and so on."""
    need("/lib/systemd/systemd", "ip", "sudo")
    with ExitStack() as stack:
        first, *others = made = [stack.enter_context(_booted(folder / name, system)) for name in names]
        first.type("ip link add lan type bridge")
        for n, other in enumerate(others):
            cable = f"ip link add cable{n} netns {first.pid} type veth peer lan netns {other.pid}"
            subprocess.run(["unshare", "--net", *cable.split()], check=True)
            first.type(f"ip link set cable{n} master lan up")
        for n, server in enumerate(made, 1):
            server.type(
                f"ip address add 10.0.0.{n}/24 dev lan; ip link set lan up; ip route add default dev lan"
            )
        yield made
