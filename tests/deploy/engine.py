"""Docker's own engine, in booted copies of the system that `.ci/install --release` makes.

The copies have only their own network. A stand-in takes the name of Python's official image, and holds the
wheels that the build needs, so nothing is pulled.
"""

import shlex
import subprocess
import sys
from contextlib import contextmanager

from tests.deploy.servers import servers, typed
from tests.docs.pages import examples
from tests.foreign import TOOLS, need
from tests.processes import ROOT
from tests.releases.wheels import COMMITS, LAST

HOST, BASE = TOOLS / "docker/host", TOOLS / "docker/base"

PIP_CONF = "[global]\nno-index = true\nfind-links = /wheels\n"


def build_images(folder):
    """Type the page's `docker build` in this checkout and in the last release.

    `folder` gets `images.tar`, with `dayfly` and `dayfly:old`, and `offline`, with which pip needs no index.
    """
    need(HOST / "usr/sbin/dockerd")
    old, offline = folder / "old", folder / "offline"
    typed(f"mkdir -p {old} {offline}/etc")
    typed(f"git -C {shlex.quote(str(ROOT))} archive {COMMITS[LAST]} | tar -C {old} -x")
    (offline / "etc/pip.conf").write_text(PIP_CONF)
    download = [sys.executable, "-m", "pip", "download", "--quiet", "--dest", offline / "wheels"]
    download += ["--python-version=3.15", "--only-binary=:all:"]
    subprocess.run([*download, "hatchling"], check=True)
    for code in (ROOT, old):
        subprocess.run([*download, "--no-deps", "-r", code / "requirements-notify.lock"], check=True)

    build = examples((ROOT / "docs/deploy/containers.md").read_text())[0].code
    with servers(folder, "builder", system=HOST) as (builder,):
        builder.type("systemctl start docker")
        load = 'docker import -c "ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin" - python:3.15-slim'
        typed(f"tar -c -C {BASE} . -C {offline} wheels etc/pip.conf | {builder.shell} '{load}'")
        typed(f"tar -c -C {folder} old | {builder.shell} 'tar -x -C /'")
        # The last release may name an older Python, for which there is no stand-in.
        builder.type(f"cd /old\n{build.strip()} --build-arg PYTHON=python:3.15-slim --tag dayfly:old")
        builder.type(build)
        typed(f"{builder.shell} 'docker save python:3.15-slim dayfly:latest dayfly:old' >{folder}/images.tar")


@contextmanager
def docker_hosts(built, folder, *names, plain=()):
    """Provide servers with the images in `built`. Those in `plain` get Dayfly from pip, and no engine."""
    with servers(folder, *names, system=HOST) as made:
        for name, server in zip(names, made, strict=True):
            if name in plain:
                typed(f"tar -c -C {built}/offline wheels etc/pip.conf | {server.shell} 'tar -x -C /'")
                server.type("python3 -m venv /opt/venv; /opt/venv/bin/pip install --quiet --no-compile .")
                server.type("ln -s /opt/venv/bin/dayfly /usr/local/bin")
            else:
                typed(f"{server.shell} 'systemctl start docker; docker load' < {built}/images.tar")
        if names[0] not in plain:  # It has the bridge between the others, and Docker stops its forwarding.
            made[0].type("iptables --insert DOCKER-USER -i lan -o lan -j ACCEPT")
        yield made
