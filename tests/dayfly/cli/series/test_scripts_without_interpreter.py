"""A script without `#!` runs with `sh`, as it does under `env`, `timeout` and cron."""

import sys

import pytest

from dayfly.bridges.sink import run_command
from dayfly.cli.series.wrapped import run
from dayfly.client import ReceivedRecord

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no such scripts")


@pytest.fixture(params=["./job.sh", "job.sh"])
def script(tmp_path, monkeypatch, request):
    (tmp_path / "bin").mkdir()
    path = tmp_path / ("job.sh" if "/" in request.param else "bin/job.sh")
    path.write_text('echo "ran with $1"; exit 7\n')
    path.chmod(0o755)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    return request.param


def test_expect(script, capfd):
    assert run([script, "a b; $c"])[:3] == (7, "exit code 7", "ran with a b; $c")


async def test_watch(script, capfd):
    failure = await run_command([script, "a b; $c"], ReceivedRecord("a/1", "text", "", 0, 0, "", 4))
    assert failure.reason == "the command failed (exit code 7)"
    assert capfd.readouterr().out == "ran with a b; $c\n"
