"""The examples of `docs/values.md` work as printed, twice. Only addresses are replaced."""

import re

import pytest

from node.client import Client
from tests.api.nodes import lone_node
from tests.docs.pages import closed_cluster
from tests.processes import ROOT, wait_until
from tests.programs import running

pytestmark = pytest.mark.heavy

PAGE = (ROOT / "docs" / "values.md").read_text()


def blocks(language, page=PAGE):
    return re.findall(rf"^```{language}\n(.*?)^```", page, re.MULTILINE | re.DOTALL)


@pytest.fixture(scope="module")
def node():
    with lone_node() as node:
        yield node


@pytest.fixture
def twice(node, installed, tmp_path):
    def run(code, program=("/bin/sh", "-ec")):
        code = code.replace("http://127.0.0.1:8080", node.url)
        return [installed.run(*program, code, folder=tmp_path, DAYFLY_NODE=node.url) for _ in range(2)]

    return run


def test_the_commands(twice, node):
    values, _, later = blocks("sh")
    assert all("\n22{" in output for output in twice(values))
    assert all(output.count("call the plumber") >= 2 for output in twice(later))
    plans = [row.plan.raw for row in Client(node.url).series(prefix="home/", waiting=True)]
    assert plans == ["put out the bins", "put out the bins"]


def test_python(twice):
    (code,) = blocks("python")
    assert [output.splitlines()[0] for output in twice(code, ("python", "-c"))] == ["12.5 1", "12.5 2"]


def test_one_of_two_watchers_acts(installed, tmp_path):
    """The first watcher may need more than 5 s to start and act, so the test ends the second one's delay."""
    sleep = 'until [ "$1" = 0 ] || [ -e over ]; do /bin/sleep 0.05; done'
    for name, line in (("page", "echo $DELAY >> paged"), ("sleep", f'touch "slept-$1"; {sleep}')):
        (tmp_path / name).write_text(f"#!/bin/sh\n{line}\n")
        (tmp_path / name).chmod(0o755)
    (recipe,) = blocks("sh", (ROOT / "docs/reference/alerts.md").read_text())
    first = f"cd {tmp_path}; " + recipe.replace("watch", "watch --since all")
    with lone_node() as node:
        node.post("fire", "alerts/1")
        environment = {"PATH": f"{tmp_path}:{installed.environment['PATH']}", "DAYFLY_NODE": node.url}
        with (
            running("sh", "-c", first, port=0, **environment),
            running("sh", "-c", first.replace("DELAY=0", "DELAY=5"), port=0, **environment) as second,
        ):
            wait_until((tmp_path / "slept-5").exists, "the second watcher waits")
            wait_until(lambda: node.ask("GET", "/v1/records/done/alerts/1").status == 200, "the first acts")
            (tmp_path / "over").touch()
            second.wait_for("ok")
    assert (tmp_path / "paged").read_text() == "0\n"


def test_a_threshold_rings_once_until_it_was_below(tmp_path):
    (script,) = [block for block in blocks("sh") if "df --output" in block]
    with closed_cluster(tmp_path, "nas") as (nas,):
        client = nas.client()
        nas.add_program("df", 'echo "Use%"; echo " $USED%"')
        (nas.home / "disk.sh").write_text(script.replace("12m", "10s"))

        def told():
            return [record.raw for record in client.list(prefix="alerts/")]

        nas.type("USED=91 sh disk.sh first")
        wait_until(told, "it rings")
        (nas.home / "disk.sh").write_text(script)
        nas.type("USED=100 sh disk.sh")
        assert client.newest("nas/disk").raw == "100%"
        assert len(told()) == 1
        nas.type("USED=90 sh disk.sh")
        assert told()[1:] == ["alerts/disk reports again"]
