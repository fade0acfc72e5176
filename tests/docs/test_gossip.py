"""The examples of "How gossip works" print what the page shows."""

import os
import re
import secrets
import signal
import socket
from contextlib import suppress

import pytest

from tests.docs.pages import Machine
from tests.foreign import need
from tests.processes import ROOT, free_port, wait_until

# What differs between two runs in a line of the log.
VARYING = re.compile(r'"(peers?|address|timestamp)": "[^"]*"|"took_ms": \d+|for [\d.]+ s')


def comparable(output):
    return {VARYING.sub("", line) for line in output.splitlines()}


def type_console(reader, block):
    """Type a block. One that only reads is repeated, where the page tells its reader to wait."""
    commands = "".join(re.findall(r"^\$ (.*\n)", block, re.MULTILINE))
    shown = re.sub(r"^\$ .*\n", "", block, flags=re.MULTILINE)
    if "/postNewData" in commands:
        assert reader.type(commands).split() == shown.split()
        return

    def agrees():
        printed = reader.type(f"{commands.strip()} || true")
        return comparable(printed) == comparable(shown) and len(printed.splitlines()) >= shown.count("\n")

    wait_until(agrees, f"{commands} prints {shown}")


@pytest.mark.heavy
def test_discovery_a_push_a_catch_up_a_partition_and_a_conflict(tmp_path):
    need("curl")
    reader = Machine(tmp_path / "reader")
    reader.environment["DAYFLY_MULTICAST"] = f"239.255.77.79:{free_port(socket.SOCK_DGRAM)}"
    first = free_port(count=3)
    text = (ROOT / "docs/gossip.md").read_text()
    text = re.sub(r"\b808([012])\b", lambda found: str(first + int(found[1])), text)
    text = text.replace("--cluster tour", f"--cluster test-{secrets.token_hex(4)}")
    # Each block gets a new shell in the home folder, and a node must not hold that shell's output open.
    text = text.replace('cd "$(mktemp -d)"', "").replace(" 2> ", " > /dev/null 2> ")
    try:
        for language, block in re.findall(r"^```(\w+)\n(.*?)^```", text, re.MULTILINE | re.DOTALL):
            if language == "console":
                type_console(reader, block)
            else:
                reader.type(block)
            for port in re.findall(r"--http (\d+)", block):
                wait_until(lambda port=port: is_linked(reader, port), "the node is linked with both others")
    finally:
        for pid in reader.type("echo $amber $birch $cedar").split():
            with suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)


def is_linked(reader, port):
    return '"peers_up":2' in reader.type(f"curl -s http://127.0.0.1:{port}/v1/node || true")
