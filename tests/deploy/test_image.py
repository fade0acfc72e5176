"""Build the container image and run three nodes from it, without Docker.

This needs root and the programs of `.ci/install --release`. The base image stays on the machine, because it
takes as long to make as all the rest.
"""

import json
import os
import secrets
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.processes import ROOT, NodeProcess, free_port, wait_until

NEEDED = ("buildah", "podman", "runc", "mmdebstrap")
MISSING = [program for program in NEEDED if shutil.which(program) is None]

pytestmark = [
    pytest.mark.release,
    pytest.mark.timeout(900),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can build and run a container here"),
    pytest.mark.skipif(bool(MISSING), reason=f"not installed: {', '.join(MISSING)}"),
]

BASE = "localhost/dayfly-test-python"
SIZE_MAX = 103_000_000
"""The largest size of the image in bytes, without its base."""

USER = 65532
"""The number of the user as which a node runs in the container."""

LIMITS = ("--ulimit=nofile=1024:4096", "--ulimit=nproc=4096:4096")
"""By default, podman sets higher limits, which some machines do not allow."""

CERTIFICATES = "/etc/ssl/certs:/etc/ssl/certs:ro"
"""Lets the build trust the package index that this machine uses."""


def run(*command: str) -> str:
    """Run a command and return what it prints. Fail if it fails."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{' '.join(command)}\n{done.stdout[-4000:]}\n{done.stderr[-4000:]}"
    return done.stdout.strip()


def podman(*arguments: str) -> str:
    """Run podman with options that work without systemd."""
    return run("podman", "--cgroup-manager=cgroupfs", "--events-backend=file", "--runtime=runc", *arguments)


@pytest.fixture(scope="module")
def image(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Build the image on a Debian with Python, and delete it after the tests."""
    if not podman("images", "--quiet", BASE):
        base = str(tmp_path_factory.mktemp("base") / "base.tar")
        packages = "--include=python3,python3-venv,ca-certificates"
        run("mmdebstrap", "--variant=minbase", "--dpkgopt=force-unsafe-io", packages, "trixie", base)
        podman("import", base, BASE)
        Path(base).unlink()
    name = f"localhost/dayfly-test-{secrets.token_hex(4)}"
    file = str(ROOT / "scripts" / "deploy" / "Dockerfile")
    run(
        *("buildah", "build", "--isolation=chroot", "--format=docker", f"--volume={CERTIFICATES}"),
        *(f"--build-arg=PYTHON={BASE}", f"--tag={name}"),
        *(f"--file={file}", f"--ignorefile={file}.dockerignore", str(ROOT)),
    )
    yield name
    podman("rmi", name)


class Container:
    """A container with a node. Only programs on this machine can connect to it.

    Args:
        peer: the port for other nodes.
        join: the addresses of all nodes.
        key: the file with the cluster key.
        log: a file that the node does not use; podman keeps its log.
        more: further variables.
    """

    def __init__(self, image: str, peer: int, join: str, key: Path, log: Path, **more: str) -> None:
        self.name = f"dayfly-test-{secrets.token_hex(4)}"
        self.node = NodeProcess([], free_port(), log=log)
        settings = {
            "DAYFLY_HTTP": f"127.0.0.1:{self.node.port}",
            "DAYFLY_PEER": f"127.0.0.1:{peer}",
            "DAYFLY_JOIN": join,
            "DAYFLY_MULTICAST": "off",
            "DAYFLY_KEY_FILE": "/run/key",
            **more,
        }
        podman(
            *("run", "--detach", f"--name={self.name}", "--network=host"),
            *("--read-only", "--read-only-tmpfs=false", "--cap-drop=all", "--security-opt=no-new-privileges"),
            *LIMITS,
            *(f"--env={name}={value}" for name, value in settings.items()),
            f"--volume={key}:/run/key:ro",
            image,
        )

    def run(self, *command: str) -> str:
        """Run a command in the container."""
        return podman("exec", self.name, *command)

    def stop(self) -> float:
        """Stop the container as an operator does, and return how many seconds that took."""
        start = time.monotonic()
        podman("stop", self.name)
        return time.monotonic() - start

    @property
    def linked(self) -> bool:
        """Whether the node is ready and linked to both others."""
        return self.node.answers and len(self.node.peers) == 2


@pytest.fixture
def containers(image: str, tmp_path: Path) -> Iterator[list[Container]]:
    """Start three containers whose nodes are linked. Their key belongs to root, as it does in Kubernetes."""
    first = free_port(count=3)
    peers = range(first, first + 3)
    join = ",".join(f"127.0.0.1:{peer}" for peer in peers)
    key = tmp_path / "cluster.key"
    key.write_text(podman("run", "--rm", "--network=none", *LIMITS, image, "keygen"))
    os.chown(key, 0, USER)
    key.chmod(0o440)
    made: list[Container] = []
    try:
        for peer in peers:
            made.append(Container(image, peer, join, key, tmp_path / "unused"))
        wait_until(lambda: all(container.linked for container in made), "the three nodes are linked")
        yield made
    finally:
        for container in made:
            podman("rm", "--force", "--volumes", "--time=0", container.name)


def test_the_image_is_small(image: str) -> None:
    """Dayfly and its packages add less than 80 MB to the base image, and Apprise 23 MB more."""
    whole, base = (int(podman("image", "inspect", "--format={{.Size}}", name)) for name in (image, BASE))
    print(f"\nthe image adds {(whole - base) / 1e6:.1f} MB to its base")
    assert whole - base < SIZE_MAX


def test_three_containers_share_records_and_keep_them(containers: list[Container]) -> None:
    """Nodes without root rights and with a read-only disk share a record, stop by themselves, and keep it."""
    first = containers[0]
    assert first.run("id", "-u") == str(USER)
    post = ("dayfly", "post", "--node", first.node.url, "--wait", "all", "--id", "a", "hello")
    reach = json.loads(first.run(*post))["reach"]
    assert (reach["ok"], reach["of"]) == (3, 3)
    podman("healthcheck", "run", first.name)

    seconds = [container.stop() for container in containers]
    print(f"\nthe containers stopped after {', '.join(f'{s:.1f} s' for s in seconds)}")
    for container in containers:  # 137 would mean that the node was killed
        assert podman("inspect", "--format={{.State.ExitCode}}", container.name) == "0"

    podman("start", first.name)
    wait_until(lambda: first.node.answers, "the node is ready again")
    assert first.node.records == 1


def test_a_private_container_is_administered_from_inside(image: str, tmp_path: Path) -> None:
    (key := tmp_path / "cluster.key").write_text(
        podman("run", "--rm", "--network=none", *LIMITS, image, "keygen")
    )
    os.chown(key, 0, USER)
    key.chmod(0o440)
    container = Container(image, free_port(), "", key, tmp_path / "unused", DAYFLY_PRIVATE="true")
    try:
        wait_until(lambda: container.node.answers, "the node is ready")
        token = container.run("dayfly", "token", "add", "backup", "--post", "backups/")
        assert container.node.ask("POST", "/backups", "done").status == 401
        assert container.node.ask("POST", "/backups", "done", authorization=f"Bearer {token}").status == 200
        assert "done" in container.run("dayfly", "list")
        assert container.run("dayfly", "invite").startswith("dayfly join ")
        assert "keys reloaded" in container.run("dayfly", "reload")
    finally:
        podman("rm", "--force", "--volumes", "--time=0", container.name)
