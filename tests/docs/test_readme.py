"""The README's examples work as printed."""

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.doctor import PATIENT_DOCTOR
from tests.installed import Installed
from tests.processes import ROOT, Cluster, cluster, free_port, wait_until

README = (ROOT / "README.md").read_text()


def blocks(language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", README, re.MULTILINE | re.DOTALL)


def commands(beginning: str) -> list[str]:
    return [line for block in blocks("sh") for line in block.splitlines() if line.startswith(beginning)]


@pytest.fixture(scope="module")
def nodes() -> Iterator[Cluster]:
    """Start three linked nodes, as `./scripts/launch` does, on free ports."""
    with cluster() as made:
        made.start(3)
        yield made


def run(command: str, nodes: Cluster, installed: Installed) -> str:
    """Run a command from the README against these nodes and return its output."""
    first, _, third = nodes.nodes
    line = command.replace("127.0.0.1:8080", f"127.0.0.1:{first.port}")
    line = line.replace("127.0.0.1:8082", f"127.0.0.1:{third.port}")
    return installed.run("/bin/sh", "-ec", line, folder=ROOT, DAYFLY_NODE=first.url)


@pytest.mark.skipif(shutil.which("curl") is None, reason="the README uses curl")
def test_what_curl_posts_to_one_node_it_reads_from_another(nodes: Cluster, installed: Installed) -> None:
    post, read = commands("curl")[:2]
    run(post, nodes, installed)
    wait_until(lambda: nodes.nodes[2].records > 0, "the third node has the record")
    assert '"hello"' in run(read, nodes, installed)


@pytest.mark.heavy
def test_the_commands_work_when_typed_twice(nodes: Cluster, installed: Installed) -> None:
    (block,) = [block for block in blocks("sh") if block.startswith("dayfly post")]
    *lines, watch = block.splitlines()
    for _ in range(2):
        output = run("\n".join(lines), nodes, installed)
        assert "the build is green" in output
        assert "21.5" in output
    stored = {record["id"]: record["raw"] for record in nodes.nodes[0].get("/v1/records")["records"]}
    assert "LICENSE" in stored
    waiting = nodes.nodes[0].get("/v1/series?waiting=1")["series"]
    assert [row["name"] for row in waiting if row["plan"]["expects"]] == ["backups/nightly"]
    assert "a secret" not in stored.values()

    with subprocess.Popen(
        [*watch.partition("#")[0].split(), "--since", "all"],
        env=installed.environment | {"DAYFLY_NODE": nodes.nodes[0].url},
        stdout=subprocess.PIPE,
    ) as process:
        assert process.stdout is not None
        assert b"21.5" in process.stdout.readline()
        process.terminate()


def test_the_python_lines_work_when_run_twice(nodes: Cluster, installed: Installed, tmp_path: Path) -> None:
    (code,) = blocks("python")
    code = code.replace("http://127.0.0.1:8080", nodes.nodes[0].url)
    for _ in range(2):
        assert installed.run("python", "-c", code, folder=tmp_path) == "open\n"


@pytest.mark.heavy
def test_a_node_is_set_up_and_a_token_posts_until_it_is_revoked(installed: Installed, tmp_path: Path) -> None:
    """`tests/hosts/test_invitations.py` types the lines for the other machines."""
    port = free_port()
    home = {name: str(tmp_path) for name in ("HOME", "XDG_CONFIG_HOME", "XDG_DATA_HOME", "XDG_STATE_HOME")}

    def type_in(lines: str) -> str:
        return installed.run("/bin/sh", "-ec", lines.replace(":8080", f":{port}"), folder=tmp_path, **home)

    init, up, invite = (commands(f"dayfly {word}")[0].partition("#")[0] for word in ("init", "up", "invite"))
    type_in(f"{init} --down-after 30s --http 127.0.0.1:8080 --peer 127.0.0.1:{free_port()}")
    env, log = installed.environment | home | {"DAYFLY_MULTICAST": "off"}, tmp_path / "log"
    with log.open("w") as file, subprocess.Popen(up.split(), env=env, cwd=tmp_path, stderr=file) as node:
        try:
            wait_until(lambda: '"node up"' in log.read_text(), "the node is up")
            wait_until(lambda: type_in("curl -s 127.0.0.1:8080/readyz") == "ready\n", "the node is ready")
            assert type_in(invite).startswith("dayfly join ")
            (block,) = [block for block in blocks("sh") if "token=" in block]
            for _ in range(2):
                output = type_in(block + block.splitlines()[2])
                assert (output.count("OK"), "auth-required" in output) == (1, True), output
            output = installed.run("python", *PATIENT_DOCTOR, "--no-multicast", folder=tmp_path, **home)
            found = map(json.loads, output.splitlines())
            # No second machine is there yet to report this one, and no rule would forward the notice.
            assert [(f["check"], f["level"]) for f in found if f["level"] != "good"] == [
                ("watched", "warning"),
                ("notify", "warning"),
            ]
        finally:
            node.terminate()
