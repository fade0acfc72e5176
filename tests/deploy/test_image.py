"""Build the container image with Podman, run nodes from it, and follow the page on Kubernetes.

This needs root and the programs of `.ci/install --release`. test_docker.py has the tests with Docker.
"""

import json
import os
import re
import secrets
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.deploy.engine import BASE
from tests.deploy.servers import Server, servers, typed
from tests.docs.pages import Page, examples
from tests.foreign import TOOLS, need
from tests.processes import ROOT, NodeProcess, free_port, wait_until

NEEDED = ("buildah", "podman", "runc")
MISSING = [program for program in NEEDED if shutil.which(program) is None]

pytestmark = [
    pytest.mark.release,
    pytest.mark.usefixtures("package_index"),
    pytest.mark.timeout(1800),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can build and run a container here"),
    pytest.mark.skipif(bool(MISSING), reason=f"not installed: {', '.join(MISSING)}"),
]

USER = 65532
"""The number of the user as which a node runs in the container."""

LIMITS = ("--ulimit=nofile=4096:4096", "--ulimit=nproc=4096:4096")
"""By default, podman sets higher limits, which some machines do not allow."""

CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt:/usr/local/ssl/cacert.pem:ro"
"""Lets the build trust the package index that this machine uses. The base's Python has its own list there."""

PODMAN = ("podman", "--cgroup-manager=cgroupfs", "--events-backend=file", "--runtime=runc")
"""These options work without systemd."""

CONTAINERD = """
systemctl mask containerd docker-registry
apt-get update -q
apt-get install -q -y --no-install-recommends containerd containernetworking-plugins docker-registry
"""
"""Only a copy of the system gets these packages, because they replace parts of Docker and open a port."""

PAGE = (ROOT / "docs/deploy/containers.md").read_text()


def run(*command: str) -> str:
    """Run a command and return what it prints. Fail if it fails."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{' '.join(command)}\n{done.stdout[-4000:]}\n{done.stderr[-4000:]}"
    return done.stdout.strip()


def podman(*arguments: str) -> str:
    return run(*PODMAN, *arguments)


@pytest.fixture(scope="module")
def image(package_index: None) -> Iterator[str]:
    """Build the image as the page says, but on a Debian with Python, and delete it after the tests."""
    name = f"localhost/dayfly-test-{secrets.token_hex(4)}"
    need(BASE / "usr/local/bin/python3")
    typed(f"tar -C {BASE} -c . | {' '.join(PODMAN)} import - {name}-base")
    (for_podman,) = re.findall("With Podman, add `(.*?)`", PAGE)
    here = f"--isolation=chroot --layers=false --volume={CERTIFICATES} --build-arg=PYTHON={name}-base"
    build = examples(PAGE)[0].code.replace("build -t dayfly", f"build {for_podman} {here} -t {name}")
    typed(f'cd {shlex.quote(str(ROOT))}; docker() {{ {" ".join(PODMAN)} "$@"; }}\n{build}')
    yield name
    podman("rmi", name, f"{name}-base")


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
            "DAYFLY_PRIVATE": "false",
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


def install_docker(server: Server, image: str) -> None:
    """Let `docker` run Podman, and copy the image to the server."""
    programs = TOOLS / "containers/bin"
    need(programs / "kubectl")
    server.type(f"ln -sf {programs}/* /usr/local/bin")
    server.write("/usr/local/bin/docker", '#!/bin/sh\nexec podman "$@"\n', 0o755)
    limits = [limit.removeprefix("--ulimit=") for limit in LIMITS]
    server.write(
        "/etc/containers/containers.conf", f"[containers]\npids_limit = 0\ndefault_ulimits = {limits}\n"
    )
    typed(f"{' '.join(PODMAN)} save {image} | {server.shell} 'docker load'")
    server.type(f"docker tag {image} dayfly")


def test_the_page_on_kubernetes_works_from_the_top(image: str, tmp_path: Path) -> None:
    with servers(tmp_path, "worker") as (worker,):
        install_docker(worker, image)
        worker.type(CONTAINERD, online=True)
        worker.type("bash -ex tests/deploy/kubernetes.sh")
        page = Page((ROOT / "docs/deploy/kubernetes.md").read_text(), worker)
        manifest = "scripts/deploy/kubernetes/statefulset.yaml"
        apply = f"kubectl apply -f {manifest}; kubectl rollout status statefulset/dayfly"

        # A server has no package index, so it names the image that the fixture has built.
        build = page.take("docker build")
        worker.type(re.sub(r"build -t (\S+) -f scripts/deploy/Dockerfile \.\n", r"tag dayfly \1\n", build))
        page.run("keygen")
        assert json.loads(page.run("rollout status").splitlines()[-1])["reach"]["ok"] == 3

        (token,) = re.findall(r"^tk_\S+", page.run("token add"), re.MULTILINE)
        url = "http://dayfly.default.svc.cluster.local:8080/backups"
        post = f"curl -s -o /dev/null -w '%{{http_code}}' -d done {url}"
        assert worker.type(post) == "401"
        assert worker.type(f"{post} -H 'Authorization: Bearer {token}'") == "200"

        for replicas in (4, 3):
            worker.type(f"sed -i 's/replicas: ./replicas: {replicas}/' {manifest}; {apply}")
        page.run("forget")
        assert "dayfly-3" not in worker.type("kubectl exec dayfly-0 -- dayfly peers")

        worker.type("docker run --rm dayfly keygen >> cluster.key")
        change, reload = page.take("reload").splitlines()
        worker.type(change)
        arrived = "kubectl exec dayfly-0 -- cat /run/secrets/dayfly/cluster.key | cmp -s - cluster.key"
        worker.type(f"until {arrived}; do sleep 3; done")
        assert len(set(re.findall(r"\b[0-9a-f]{16}\b", worker.type(reload)))) == 2  # the keys' fingerprints
        assert not page.left

        worker.type("docker tag dayfly registry.example/dayfly:new; docker push registry.example/dayfly:new")
        worker.type(f"sed -i -E 's/(image: .*):.*/\\1:new/' {manifest}; {apply}")
        images = worker.type("kubectl get pods -o 'jsonpath={.items[*].spec.containers[0].image}'")
        assert images.split() == ["registry.example/dayfly:new"] * 3
        assert "hello" in worker.type("kubectl exec dayfly-2 -- dayfly list")

        worker.type(f"kubectl delete --cascade=foreground -f {manifest}")
        worker.type(f"kubectl apply -f {manifest.replace('statefulset', 'daemonset')}")
        worker.type("kubectl rollout status daemonset/dayfly")
        token = worker.type("kubectl exec daemonset/dayfly -- dayfly token add new --post backups/").strip()
        worker.type(f'until [ "$({post})" = 401 ]; do sleep 1; done')
        assert worker.type(f"{post} -H 'Authorization: Bearer {token}'") == "200"
