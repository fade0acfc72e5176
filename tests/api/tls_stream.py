"""The client's side of TLS for `RawClient`. Unlike `trio.SSLStream`, it can close only its sending side."""

import ssl
from contextlib import suppress
from pathlib import Path

import trio


class TlsStream:
    """Has the methods of `trio.SocketStream` that tests use. A TLS error is raised as it is."""

    def __init__(self, transport: trio.SocketStream, ca: Path, version=ssl.TLSVersion.TLSv1_3) -> None:
        self.transport = transport
        self.socket = transport.socket
        self.setsockopt = transport.setsockopt
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        context = ssl.create_default_context(cafile=ca)
        context.maximum_version = version
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname="127.0.0.1")
        self._is_connected = False

    async def shake_hands(self) -> None:
        """If the server closes the connection instead, the stream behaves like a closed one."""
        with suppress(trio.BrokenResourceError):
            while not self._is_connected:
                with suppress(ssl.SSLWantReadError):
                    self._tls.do_handshake()
                    self._is_connected = True
                await self.transport.send_all(self._outgoing.read())
                if not self._is_connected and not await self._fill():
                    return

    async def send_all(self, data: bytes) -> None:
        if not self._is_connected:
            raise trio.BrokenResourceError("the server closed the connection during the handshake")
        await self.transport.send_all(self.seal(data))

    def seal(self, data: bytes) -> bytes:
        """Return the bytes that the caller must write to the socket to send `data`."""
        if data:
            self._tls.write(data)
        return self._outgoing.read()

    async def receive_some(self) -> bytes:
        data = b""
        while self._is_connected and not data and await self._fill():
            with suppress(ssl.SSLWantReadError, ssl.SSLZeroReturnError):
                while piece := self._tls.read(65536):
                    data += piece
        return data

    async def send_eof(self) -> None:
        """Send close_notify and FIN. `transport.send_eof` sends only FIN."""
        with suppress(ssl.SSLWantReadError):
            self._tls.unwrap()
        await self.transport.send_all(self._outgoing.read())
        await self.transport.send_eof()

    async def aclose(self) -> None:
        """Close without close_notify, as most HTTPS clients do."""
        await self.transport.aclose()

    async def _fill(self) -> bool:
        """Return False at the end of the connection."""
        return self._incoming.write(await self.transport.receive_some()) > 0
