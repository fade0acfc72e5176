"""The examples of `docs/values.md` work as printed, twice. Only addresses and paths are replaced."""

import re
import subprocess

import pytest

from node.client import Client
from tests.api.nodes import lone_node
from tests.foreign import need
from tests.processes import ROOT, wait_until
from tests.programs import running

pytestmark = pytest.mark.heavy

PAGE = (ROOT / "docs" / "values.md").read_text()


def blocks(language):
    return re.findall(rf"^```{language}\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)


@pytest.fixture(scope="module")
def node():
    with lone_node() as node:
        yield node


@pytest.fixture
def twice(node, installed, tmp_path):
    (tmp_path / "temp").write_text("41000\n")
    places = {
        "http://127.0.0.1:8080": node.url,
        "http://nas:8080": node.url,
        "/usr/local/bin/backup": "true",
        "/usr/local/bin/dayfly": "dayfly",
        "/sys/class/thermal/thermal_zone0/": "",
    }

    def run(code, program=("/bin/sh", "-ec")):
        code = re.sub("|".join(places), lambda found: places[found[0]], code)
        return [installed.run(*program, code, folder=tmp_path, DAYFLY_NODE=node.url) for _ in range(2)]

    return run


def test_the_commands(twice, node):
    need("curl")
    values, later, expect, curl, sensor, _ = blocks("sh")
    assert all("\n22{" in output for output in twice(values))
    assert all(output.count("call the plumber") >= 2 for output in twice(later))
    twice(expect + sensor)
    twice(curl)
    client = Client(node.url)
    assert [value.raw for value in client.history("sensors/cpu")] == ["41000"] * 2
    plans = [row.plan.raw for row in client.series(waiting=True) if not row.name.startswith("garden/")]
    assert plans == ["the sensor is silent", "no backup", "put out the bins", "put out the bins"]


def test_cron_and_systemd(twice, node, tmp_path):
    need("systemd-analyze")
    service, timer = blocks("ini")
    for command in (
        "export " + blocks("crontab")[0].replace("30 2 * * * ", ""),
        re.findall("ExecStart=(.*)", service)[0],
    ):
        Client(node.url).retract_series("backups/nightly")
        assert twice(command) == ["", ""]
        assert next(Client(node.url).series(prefix="backups/")).plan.expects
    (tmp_path / "backup.service").write_text(service.replace("/usr/local/bin/dayfly", "/bin/true"))
    (tmp_path / "backup.timer").write_text(timer)
    checked = subprocess.run(
        ["systemd-analyze", "verify", *tmp_path.glob("backup.*")], capture_output=True, text=True
    )
    assert (checked.returncode, "backup." in checked.stderr) == (0, False)


def test_python(twice):
    (code,) = blocks("python")
    assert [output.splitlines()[0] for output in twice(code, ("python", "-c"))] == ["12.5 1", "12.5 2"]


def test_one_of_two_watchers_acts(installed, tmp_path):
    """The first watcher may need more than 5 s to start and act, so the test ends the second one's delay."""
    sleep = 'until [ "$1" = 0 ] || [ -e over ]; do /bin/sleep 0.05; done'
    for name, line in (("page", "echo $DELAY >> paged"), ("sleep", f'touch "slept-$1"; {sleep}')):
        (tmp_path / name).write_text(f"#!/bin/sh\n{line}\n")
        (tmp_path / name).chmod(0o755)
    first = f"cd {tmp_path}; " + blocks("sh")[-1].replace("watch", "watch --since all")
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
