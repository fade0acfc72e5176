"""What signals and the administrator's routes do to a running node, and its file for local commands."""

import os
import re
import secrets
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlsplit

import structlog
import trio

from api.routes.admin import ReloadError
from cluster.address import format_address
from node.cli.health import WILDCARDS
from node.client.local import VERSION, LocalNode, proof, registered
from node.node import Node
from node.settings.key_files import KeyFileError

_log = structlog.get_logger("dayfly.node")


def reload(node: Node) -> str:
    """Log the result, and return what is in use now. Raises ReloadError."""
    if node.config.key_file is None:
        _log.info(nothing := "nothing to reload: the node has no --key-file")
        raise ReloadError(f"{nothing}; other settings need a restart")
    try:
        node.rekey()
    except (KeyFileError, OSError) as error:
        _log.error(failed := "cannot reload the cluster keys; the old ones stay in use", reason=str(error))
        raise ReloadError(f"{failed}: {error}") from None
    links = node.cluster.status().links
    _log.info("keys reloaded", links=str(links), accepted=links.accepted)
    return f"keys reloaded; uses {links.key}, accepts {', '.join(links.accepted)}"


class Control:
    """Implements `api.routes.admin.Process`. If not `listed`, nobody learns the token."""

    def __init__(self, node: Node, stopping: trio.Event, *, listed: bool) -> None:
        self.token = secrets.token_hex(32)
        self._node, self._stopping, self._listed = node, stopping, listed
        self._file = ExitStack()

    def prove(self, challenge: str, host: str, port: int) -> str:
        return proof(self.token, challenge, host, port)

    def reload(self) -> str:
        return reload(self._node)

    def stop(self) -> None:
        if not self._stopping.is_set():
            _log.info("stopping", reason="the administrator asked for it")
        self._stopping.set()

    def register(self) -> None:
        """Write the node's file, once the HTTP port is bound. The node runs without it, too."""
        if not self._listed:
            return
        node, bound = self._node, urlsplit(self._node.http_urls[0])
        host = bound.hostname or ""
        url = f"{bound.scheme}://{format_address(WILDCARDS.get(host, host), bound.port or 0)}"
        try:
            certificate = _first_certificate(node.config.http_cert) if node.config.http_cert else ""
            id = secrets.token_hex(8)
            entry = LocalNode(VERSION, id, node.name, os.getpid(), url, self.token, certificate)
            self._file.enter_context(registered(entry))
        except (OSError, RuntimeError) as error:
            _log.info("`dayfly reload` will not find this node; use SIGHUP", reason=str(error))

    def close(self) -> None:
        self._file.close()


def _first_certificate(path: Path) -> str:
    found = re.search(rb"BEGIN [A-Z0-9 ]*CERTIFICATE-----([^-]+)", path.read_bytes())
    if found is None:
        raise OSError(f"{path} has no certificate")
    return "".join(found[1].decode(errors="ignore").split())
