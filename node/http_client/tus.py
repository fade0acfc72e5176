"""A tus 1.0 client, for uploads to a node and from a node to its targets."""

import base64
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from email.message import Message
from urllib.parse import urljoin, urlsplit

from node.http_client.errors import NodeRefused, NodeUnreachable

_VERSION = {"tus-resumable": "1.0.0"}


@dataclass
class TusUpload:
    """One upload to one server.

    Attributes:
        ask: sends (method, path, body, headers) and returns the response headers. Raises NodeRefused for an
            error status.
        location: the upload's path; empty before `begin`.
        furthest: the highest offset that the server has confirmed.
        named_host: the authority in the server's `Location`, if any. It is never dialled.
    """

    ask: Callable[[str, str, Iterable[bytes] | None, Mapping[str, str]], Message]
    size: int
    location: str = ""
    furthest: int = 0
    named_host: str = ""

    def begin(
        self, path: str, name: str, type: str, headers: Mapping[str, str] = {}, deferred: bool = False
    ) -> None:
        """Create the upload at the creation endpoint `path`. If `deferred`, `size` is only a bound so far."""
        about = {"filename": name, "filetype": type}
        metadata = ",".join(f"{k} {base64.b64encode(v.encode()).decode()}" for k, v in about.items() if v)
        length = {"upload-defer-length": "1"} if deferred else {"upload-length": str(self.size)}
        given = {**_VERSION, **headers, **length, "upload-metadata": metadata}
        location = self.ask("POST", path, None, given).get("location")
        if not location:
            raise NodeUnreachable("the server does not speak tus: its answer has no Location")
        # Ignore the host. Behind a proxy it is often wrong, and no other host should get the credentials.
        url = urlsplit(urljoin(path, location))
        self.location, self.named_host = url._replace(scheme="", netloc="").geturl(), url.netloc

    def offset(self) -> int | None:
        """Return how many bytes the server has, or None if it does not know the upload."""
        try:
            return self._offset(self.ask("HEAD", self.location, None, _VERSION)) if self.location else None
        except NodeRefused as refused:
            if refused.status in (404, 410):
                return None
            raise

    def append(self, offset: int, blocks: Iterable[bytes], headers: Mapping[str, str] = {}) -> int:
        """Return the server's new offset."""
        given = {"upload-offset": str(offset), "content-type": "application/offset+octet-stream"}
        return self._offset(self.ask("PATCH", self.location, blocks, {**_VERSION, **given, **headers}))

    def declare_length(self) -> None:
        """Complete a deferred upload of which the server has all `size` bytes."""
        self.append(self.size, (), {"content-length": "0", "upload-length": str(self.size)})

    def terminate(self) -> None:
        self.ask("DELETE", self.location, None, _VERSION)

    def finish(self, offset: int, rest: Iterable[bytes]) -> None:
        if (taken := self.append(offset, rest, {"content-length": str(self.size - offset)})) < self.size:
            raise NodeUnreachable(f"the server took only {taken} of {self.size} bytes")

    def _offset(self, response: Message) -> int:
        text = response.get("upload-offset", "")
        if not text.isdecimal() or len(text) > 20 or int(text) > self.size:
            raise NodeUnreachable("the server does not speak tus: its answer has no valid Upload-Offset")
        self.furthest = max(self.furthest, int(text))
        return int(text)
