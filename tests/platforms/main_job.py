"""What every installation must be able to do, driven through its own `dayfly` command."""

import json
import secrets
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

import redis

from tests.files import MIB, noise
from tests.processes import ANSWER_S_MAX, NodeProcess, free_port, wait_until

TEXT = "Ελλάδα 🚪 the door is open"


class Machine:
    """Runs `command` in `folder`. On exit it kills the nodes that it started."""

    def __init__(self, command: Sequence[str | Path], folder: Path, environment: Mapping[str, str]) -> None:
        self.command, self.folder, self.environment = command, folder, environment
        self.cleanup = ExitStack()

    def __enter__(self):
        return self

    def __exit__(self, *_) -> None:
        self.cleanup.close()

    def run(self, *arguments: str) -> bytes:
        done = subprocess.run(
            [*self.command, *arguments],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=ANSWER_S_MAX,
        )
        assert done.returncode == 0, (arguments, done.stdout, done.stderr.decode())
        return done.stdout

    def up(self, *arguments: str) -> NodeProcess:
        port = free_port()
        node = NodeProcess(list(arguments), port, log=self.folder / f"{port}.log")
        with node.log.open("wb") as log:
            node.process = subprocess.Popen(
                [*self.command, "up", "--http", f"127.0.0.1:{port}", "--log-format", "json", *arguments],
                cwd=self.folder,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        self.cleanup.callback(node.kill)
        return node


def main_job(machine: Machine) -> str:
    """Link two nodes with a key, pass on a post, a file and a Redis message, and survive a kill.

    Return the logs of the nodes.
    """
    machine.run("keygen", "-o", "cluster.key")
    peer, redis_port = f"127.0.0.1:{free_port()}", free_port()
    both = ("--cluster", f"test-{secrets.token_hex(4)}", "--key-file", "cluster.key", "--multicast", "off")
    both += ("--no-private",)
    first = machine.up(*both, "--data-dir", "first", "--peer", peer, "--redis", str(redis_port))
    second = machine.up(*both, "--data-dir", "second", "--join", peer)
    for node in (first, second):
        node.wait_ready()
    wait_until(lambda: bool(first.peers and second.peers), "the nodes are linked")

    posted = machine.run("post", "--node", first.url, "--id=door", "--wait=all", "--timeout=30s", TEXT)
    assert json.loads(posted)["reach"]["ok"] == 2
    data = b"\r\n\x1a\n" + noise(3 * MIB)
    (machine.folder / "data.bin").write_bytes(data)
    machine.run("send", "--node", first.url, "data.bin", "--wait", "all")
    with redis.Redis("127.0.0.1", redis_port) as client:
        client.publish("alerts", "from Redis")
    wait_until(lambda: second.records == 3, "the Redis message has arrived")
    assert "from Redis" in [record["raw"] for record in second.listing()]
    # A node confirms a peer's record before it has saved it.
    wait_until(lambda: second.get("/v1/node")["journal"]["waiting"] == 0, "the records are saved")

    first.kill()
    second.kill()
    alone = machine.up(*both, "--data-dir", "second").wait_ready()
    assert alone.get("/v1/records/door")["raw"] == TEXT
    machine.run("get", "--node", alone.url, "data.bin", "-o", "copy.bin")
    assert (machine.folder / "copy.bin").read_bytes() == data
    alone.process.terminate()
    assert alone.process.wait(ANSWER_S_MAX) == 0
    logs = "".join(node.log.read_text() for node in (first, second, alone))
    assert "Traceback" not in logs, logs
    return logs
