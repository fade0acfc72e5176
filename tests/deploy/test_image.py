"""Build the container image, run nodes from it, and follow the pages on containers and Kubernetes.

Podman stands in for Docker. This needs root and the programs of `.ci/install --release`. The base image stays
on the machine, because it takes as long to make as all the rest.
"""

import json
import os
import re
import secrets
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.deploy.servers import Server, servers, typed
from tests.docs.pages import Page, examples
from tests.foreign import TOOLS, need
from tests.processes import ROOT, NodeProcess, free_port, wait_until

NEEDED = ("buildah", "podman", "runc", "mmdebstrap")
MISSING = [program for program in NEEDED if shutil.which(program) is None]

pytestmark = [
    pytest.mark.release,
    pytest.mark.usefixtures("package_index"),
    pytest.mark.timeout(1800),
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can build and run a container here"),
    pytest.mark.skipif(bool(MISSING), reason=f"not installed: {', '.join(MISSING)}"),
]

BASE = "localhost/dayfly-test-python"
SIZE_MAX = 103_000_000
"""The largest size of the image in bytes, without its base."""

USER = 65532
"""The number of the user as which a node runs in the container."""

LIMITS = ("--ulimit=nofile=4096:4096", "--ulimit=nproc=4096:4096")
"""By default, podman sets higher limits, which some machines do not allow."""

CERTIFICATES = "/etc/ssl/certs:/etc/ssl/certs:ro"
"""Lets the build trust the package index that this machine uses."""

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
def image(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Build the image as the page says, but on a Debian with Python, and delete it after the tests."""
    if not podman("images", "--quiet", BASE):
        base = str(tmp_path_factory.mktemp("base") / "base.tar")
        packages = "--include=python3,python3-venv,ca-certificates"
        run("mmdebstrap", "--variant=minbase", "--dpkgopt=force-unsafe-io", packages, "trixie", base)
        podman("import", base, BASE)
        Path(base).unlink()
    name = f"localhost/dayfly-test-{secrets.token_hex(4)}"
    (for_podman,) = re.findall("With Podman, add `(.*?)`", PAGE)
    here = f"--isolation=chroot --layers=false --volume={CERTIFICATES} --build-arg=PYTHON={BASE}"
    build = examples(PAGE)[0].code.replace("build -t dayfly", f"build {for_podman} {here} -t {name}")
    typed(f'cd {ROOT}; docker() {{ {" ".join(PODMAN)} "$@"; }}\n{build}')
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


def install_docker(server: Server, image: str) -> None:
    """Let `docker` run Podman, and the real Compose on Podman's socket. Copy the image to the server."""
    programs = TOOLS / "containers/bin"
    need(programs / "docker-compose")
    server.type(f"ln -sf {programs}/* /usr/local/bin")
    compose = "DOCKER_HOST=unix:///run/podman/podman.sock exec docker-compose"
    script = f'#!/bin/sh\n[ "$1" = compose ] || exec podman "$@"\nshift\n{compose} "$@"\n'
    server.write("/usr/local/bin/docker", script, 0o755)
    limits = [limit.removeprefix("--ulimit=") for limit in LIMITS]
    server.write(
        "/etc/containers/containers.conf", f"[containers]\npids_limit = 0\ndefault_ulimits = {limits}\n"
    )
    typed(f"{' '.join(PODMAN)} save {image} | {server.shell} 'docker load'")
    server.type(f"docker tag {image} dayfly; systemctl start podman.socket")


def test_the_page_on_containers_works_from_the_top(image: str, tmp_path: Path) -> None:
    with servers(tmp_path, "first", "second", "desk") as (first, second, desk):
        for server in (first, second, desk):
            install_docker(server, image)
        page = Page(PAGE, first)
        page.take("docker build")  # the fixture has typed it
        page.run("keygen")
        second.write("/checkout/cluster.key", first.type("cat cluster.key"), 0o600)

        start = page.take("docker run --detach")
        second.type(start)
        printed = first.type(start)
        assert "10.0.0.2:7946" in printed
        (token,) = re.findall(r"^tk_\S+", printed, re.MULTILINE)
        post = "curl -s -o /dev/null -w '%{http_code}' -d done http://10.0.0.1:8080/backups"
        assert desk.type(post) == "401"
        assert desk.type(f"{post} -H 'Authorization: Bearer {token}'") == "200"
        assert first.type("docker exec dayfly dayfly invite").startswith("dayfly join ")
        assert "keys reloaded" in first.type("docker exec dayfly dayfly reload")

        # The port 8080 is taken on the other two machines.
        assert "hello" in desk.type(page.take("compose.yaml up")).splitlines()[-1]

        (docker_run,) = re.findall(r"^docker run (?:.*\\\n)*.*", start, re.MULTILINE)
        second.type("docker stop dayfly")  # so that the records can only come from the volume
        first.type(page.take("docker run ...").replace("docker run ...", docker_run))
        assert "done" in first.type("docker exec dayfly dayfly list")

        # Compose replaces a container only if its image has changed.
        before = set(desk.type("docker ps --quiet").split())
        desk.type("echo 'FROM dayfly\nLABEL new=1' | docker build --format docker -t dayfly -")
        desk.type(page.take("for node in"))
        assert len(set(desk.type("docker ps --quiet --filter health=healthy").split()) - before) == 3
        assert "hello" in desk.type("curl http://127.0.0.1:8082/v1/records")

        page.run("docker cp")
        assert not page.left
        first.type("docker rm --force dayfly; sudo chown -R 65532:65532 backup")
        first.type(docker_run.replace("dayfly:/data", '"$PWD/backup:/data"'))
        first.type("timeout 120 sh -c 'until docker exec dayfly dayfly health --ready; do sleep 1; done'")
        assert "done" in first.type("docker exec dayfly dayfly list")


def test_the_broadcaster_sends_an_upload_to_its_readers(image: str, tmp_path: Path) -> None:
    with servers(tmp_path, "desk") as (desk,):
        install_docker(desk, image)
        (example,) = [
            each.code
            for each in examples((ROOT / "docs/reference/legacy.md").read_text())
            if "broadcaster.compose.yaml" in each.code
        ]
        _build, after_build = example.split("\n", 1)
        assert "README.md" in desk.type(after_build).splitlines()[-1]
        assert "README.md" in desk.type("curl http://127.0.0.1:7002/v1/files")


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
        worker.type(f"sed -i '/DAYFLY_PRIVATE/s/# //' {manifest}")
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
