"""Broadcast files to targets, and run a server that imitates S3."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.foreign import need
from tests.processes import Answer, NodeProcess, free_port, wait_until


def broadcast(node: NodeProcess, *files: bytes, path: str = "/broadcast") -> Answer:
    """Post a form with some files."""
    head = '--cut-here\r\nContent-Disposition: form-data; name="file"; filename="é 1.png"\r\n\r\n'.encode()
    body = b"".join(head + data + b"\r\n" for data in files) + b"--cut-here--\r\n"
    return node.ask("POST", path, body, content_type="multipart/form-data; boundary=cut-here")


def statuses(answer: Answer) -> list[int]:
    """Return the status of a broadcast, and then that of each target."""
    assert answer.status == answer.json()["status"]
    return [answer.status, *(r["status"] for name, r in answer.json()["data"].items() if name != "duration")]


def contents(node: NodeProcess) -> list[bytes]:
    """Return the bytes of all files on a node."""
    return [node.ask("GET", f"/v1/files/{file['id']}").body for file in node.get("/v1/files")["files"]]


@pytest.fixture
def moto(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[NodeProcess]:
    """Run a server that imitates S3, with the bucket `bucket`. Only `ask` and `url` of the result work."""
    need("clients-python")
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "GOOGLE_BEARER_TOKEN"):
        monkeypatch.setenv(name, "SECRET")
    server = NodeProcess([], free_port(), log=tmp_path / "log")
    command = ["clients-python", "-I", "-m", "moto.server", "-H", "127.0.0.1", "-p", str(server.port)]
    with server.log.open("wb") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            wait_until(lambda: "Running on" in server.log.read_text(), "moto runs", 240)
            assert server.ask("PUT", "/bucket").status == 200
            yield server
        finally:
            process.kill()
