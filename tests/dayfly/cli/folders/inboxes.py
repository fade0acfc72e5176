"""Run an inbox and send files to it."""

from contextlib import contextmanager
from urllib.parse import quote

import pytest

from tests.dayfly.commands import ENVIRONMENT
from tests.forked import Forked
from tests.processes import wait_until


def put(node, name, data, **headers):
    answer = node.ask("PUT", f"/v1/files/{quote(name, safe='')}?version=1", data, **headers)
    assert answer.status in (200, 201), answer


def tree(folder):
    return {str(p.relative_to(folder)): p.read_bytes() for p in folder.rglob("*") if p.is_file()}


class Inbox:
    def __init__(self, process, folder, out, err):
        self.process, self.folder, self.out, self.err = process, folder, out, err

    def has(self, path, data):
        file = self.folder / path
        wait_until(lambda: file.is_file() and file.read_bytes() == data, f"{path} is saved")

    def says(self, words):
        wait_until(lambda: words in self.err.read_text(), f"it says {words!r}")


@pytest.fixture
def inbox(tmp_path):
    @contextmanager
    def run(node, folder, *options):
        out, err = tmp_path / "out", tmp_path / "err"
        with out.open("w") as stdout, err.open("w") as stderr:
            command = ["inbox", str(folder), "--node", node.url, *options]
            process = Forked(command, env=ENVIRONMENT, stdout=stdout, stderr=stderr)
        try:
            yield Inbox(process, folder, out, err)
        finally:
            process.kill()
            process.wait()
            print(err.read_text())
        assert "Traceback" not in err.read_text()

    return run
