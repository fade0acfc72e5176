"""The README's examples work as printed.

`test_first_cluster.py` runs its lines for monitoring. `./scripts/launch` and `./scripts/test` are not
typed here: one has tests of its own, and the other runs this file.
"""

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator

import pytest

from dayfly.cli.main import cli
from tests.installed import Installed
from tests.processes import ROOT, Cluster, cluster, wait_until
from tests.programs import running

README = (ROOT / "README.md").read_text()


def blocks(language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```", README, re.MULTILINE | re.DOTALL)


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


def test_the_first_sentence_is_that_of_the_help() -> None:
    assert README.splitlines()[2] == f"**{cli.get_short_help_str(limit=1000)}**"


@pytest.mark.heavy
@pytest.mark.skipif(shutil.which("curl") is None, reason="the README uses curl")
def test_the_two_routes_answer_as_printed(nodes: Cluster, installed: Installed) -> None:
    (block,) = blocks("console")
    post, posted, read, listed = block.replace("$ ", "").splitlines()
    assert run(post, nodes, installed) == posted
    wait_until(lambda: nodes.nodes[2].ask("GET", "/v1/records/a").status == 200, "the third node has it")
    (record,) = json.loads(listed)["data_list"]
    assert record in json.loads(run(read, nodes, installed))["data_list"]


@pytest.mark.heavy
def test_the_commands_work_when_typed_twice(nodes: Cluster, installed: Installed) -> None:
    (block,) = [block for block in blocks("sh") if block.startswith("dayfly post")]
    *lines, watch = block.splitlines()
    for _ in range(2):
        assert "the build is green" in run("\n".join(lines), nodes, installed)
    stored = {record["id"]: record["raw"] for record in nodes.nodes[0].get("/v1/records")["records"]}
    assert "LICENSE" in stored
    waiting = nodes.nodes[0].get("/v1/series?waiting=1")["series"]
    assert [row["plan"]["raw"] for row in waiting] == ["put out the bins", "put out the bins"]

    with subprocess.Popen(
        watch.partition("#")[0].split(),
        env=installed.environment | {"DAYFLY_NODE": nodes.nodes[0].url},
        stdout=subprocess.PIPE,
    ) as process:
        assert process.stdout is not None
        assert b"21.5" in process.stdout.readline()
        process.terminate()


@pytest.mark.heavy
def test_the_subscriber_prints_what_is_posted_to_another_node(nodes: Cluster) -> None:
    first, second, third = nodes.nodes
    (code,) = blocks("python")
    code = code.replace("http://127.0.0.1:8080", first.url).replace("http://127.0.0.1:8082", third.url)
    with running(sys.executable, "-u", "-c", code) as subscriber:
        for id in ("door/1", "door/2"):
            second.post("open", id)
            subscriber.wait_for(f"{id} open")
