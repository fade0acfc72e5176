"""A real mosquitto, a bridge to it, and a publisher."""

import subprocess
from contextlib import AbstractContextManager
from pathlib import Path

from dayfly.client import Client
from tests.dayfly.commands import COMMAND
from tests.foreign import need
from tests.processes import NodeProcess
from tests.programs import Program, running


def broker(folder: Path, port: int, *more: str) -> AbstractContextManager[Program]:
    need("mosquitto_pub", "mosquitto_sub")
    # Started by root, mosquitto would become another user. Started by anybody else, it ignores `user`.
    lines = ["user root", f"listener {port} 127.0.0.1", "persistence true"]
    lines += [f"persistence_location {folder}/", "max_packet_size 50000", *(more or ["allow_anonymous true"])]
    (folder / "mosquitto.conf").write_text("\n".join(lines) + "\n")
    return running("mosquitto", "-c", folder / "mosquitto.conf", port=port)


def carrying(node: NodeProcess, port: int, topic: str, *more: str) -> AbstractContextManager[Program]:
    return running(
        *COMMAND,
        "bridge",
        f"mqtt://127.0.0.1:{port}",
        "--topic",
        topic,
        "--node",
        node.url,
        "--since",
        "all",
        *more,
    )


def publish(port: int, topic: str, payload: bytes, *more: str) -> None:
    command = ["mosquitto_pub", "-V", "5", "-p", str(port), "-q", "1", "-t", topic, *more]
    command.append("-s" if payload else "-n")
    subprocess.run(command, input=payload, check=True)


def texts(node: NodeProcess, prefix: str) -> list[str]:
    return [record.raw for record in Client(node.url).list(prefix=prefix)]
