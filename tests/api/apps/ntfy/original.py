"""Run the real ntfy server, for comparisons and benchmarks."""

import contextlib
import os
import socket
import subprocess
import tempfile
from collections.abc import Generator
from pathlib import Path

from tests.foreign import TOOLS
from tests.processes import NodeProcess, free_port, wait_until

PATH = f"{TOOLS / 'bin'}{os.pathsep}{os.environ.get('PATH', '')}"
_UNLIMITED = (
    "--visitor-request-limit-exempt-hosts=127.0.0.0/8",
    "--visitor-subscription-limit=1000000",
    "--global-topic-limit=1000000",
)


@contextlib.contextmanager
def ntfy_server(
    *options: str, attachments: bool = False, host: str = "127.0.0.1", in_memory: bool = False
) -> Generator[NodeProcess]:
    """Run the server without rate limits.

    With `in_memory`, it keeps messages like a node without a data directory. Send one request at a time then:
    a poll beside a publish finds SQLite's table locked, and gets 500.
    """
    port = free_port()
    command = ["ntfy", "serve", "--config=server.yml", f"--listen-http={host}:{port}", *_UNLIMITED, *options]
    if not in_memory:
        command += ["--cache-file=cache.db", "--cache-startup-queries=pragma journal_mode = WAL;"]
    if attachments:
        command += [f"--base-url=http://127.0.0.1:{port}", "--attachment-cache-dir=files"]
    with tempfile.TemporaryDirectory(prefix="dayfly-ntfy-") as folder:
        Path(folder, "server.yml").touch()
        log = Path(folder, "log")
        with (
            log.open("wb") as output,
            subprocess.Popen(command, cwd=folder, env={"PATH": PATH}, stdout=output, stderr=output) as server,
        ):

            def listens() -> bool:
                assert server.poll() is None, f"ntfy ended: {log.read_text()}"
                with socket.socket() as probe:
                    return probe.connect_ex(("127.0.0.1", port)) == 0

            try:
                wait_until(listens, "ntfy listens")
                yield NodeProcess([], port, process=server, log=log)
            finally:
                server.kill()
