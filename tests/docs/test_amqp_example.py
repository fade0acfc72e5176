"""Run `docs/examples/amqp_jobs.py` between a real RabbitMQ and a real node."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pika
import pytest

from tests.api.nodes import lone_node
from tests.clips import clip, needs_ffmpeg
from tests.files import put
from tests.processes import ROOT, free_port
from tests.videos import Gate

RABBIT = Path("/usr/lib/rabbitmq/bin/rabbitmq-server")

pytestmark = [
    pytest.mark.heavy,
    # The newer interface of pika is missing from the releases that distributions have.
    pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated"),
    needs_ffmpeg,
    pytest.mark.skipif(not RABBIT.exists(), reason="rabbitmq-server is not installed"),
]


@contextmanager
def running(*command: str | Path, **variables: object) -> Generator[None]:
    environment = os.environ | {name: str(value) for name, value in variables.items()}
    with subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, process_group=0) as process:
        try:
            yield
        finally:
            os.killpg(process.pid, signal.SIGKILL)


@pytest.fixture
def broker(tmp_path: Path) -> Generator[str]:
    """Start a RabbitMQ that shares nothing with one of the system. Return its URL."""
    port, names = free_port(), {"ERL_EPMD_PORT": free_port(), "ERL_EPMD_ADDRESS": "127.0.0.1"}
    settings = {
        "NODENAME": "test@localhost",
        "NODE_IP_ADDRESS": "127.0.0.1",
        "NODE_PORT": port,
        "DIST_PORT": free_port(),
        "MNESIA_BASE": tmp_path,
        "LOG_BASE": tmp_path,
        "ENABLED_PLUGINS_FILE": tmp_path / "plugins",
    }
    variables = {f"RABBITMQ_{name}": value for name, value in settings.items()}
    with running("epmd", **names), running(RABBIT, HOME=tmp_path, **names, **variables):
        yield f"amqp://127.0.0.1:{port}?connection_attempts=200&retry_delay=1"


def test_results_failures_and_dead_letters_have_the_old_shapes(broker: str, tmp_path: Path) -> None:
    good, bad = ({"resource_id": "r", "file_path": name} for name in ("a/film.mp4", "text.mp4"))
    example, modules = ROOT / "docs/examples/amqp_jobs.py", str(ROOT)
    with (
        lone_node(*Gate(tmp_path).options) as node,
        pika.BlockingConnection(pika.URLParameters(broker)) as connection,
    ):
        put(node, "a/film.mp4?encode=no", clip("plain.mp4"))
        put(node, "text.mp4?encode=no", b"hello")
        channel = connection.channel()

        def answer(queue: str) -> Any:
            channel.queue_declare(queue, durable=True)
            _, _, body = next(channel.consume(queue, auto_ack=True, inactivity_timeout=120))
            channel.cancel()
            return json.loads(body or "")

        channel.queue_declare("videos", durable=True, arguments={"x-dead-letter-exchange": "dlx"})
        with running(sys.executable, example, broker, node.url, PYTHONPATH=modules):
            channel.basic_publish("", "videos", json.dumps(good))
            result = answer("videos-result")
            folder = f"{result['output_bucket_path']}/{result['video'].pop('encoded_video_folder')}"
            assert (result["status"], result["video"], result["error"]) == ("COMPLETED", good, "")
            assert node.ask("GET", f"{folder.removeprefix(node.url)}/manifest.mpd").status == 200
            for message, words in ((bad, "not a video"), ({"resource_id": "r"}, "file_path")):
                channel.basic_publish("", "videos", json.dumps(message))
                failure = answer("videos-result")
                assert failure["message"] == answer("videos-failed") == message
                assert words in failure["error"]
