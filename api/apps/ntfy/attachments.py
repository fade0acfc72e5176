"""Store the body of an ntfy post as an ordinary file, whose record is the message."""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import Final

from msgspec.structs import replace
from quart import request

from api.apps.files.bodies import Read, StreamedBody
from api.apps.files.receive import ReceivedFile, Receiver
from api.errors import Problem
from api.http.exchange import Exchange
from api.http.heads import attachment_too_large
from api.publish import Wait
from node.apps.files.files import File
from node.apps.files.uploads import PostedFile
from node.replication.waiting import HANDOFF_S, HANDOFF_S_PER_MIB
from node.schema.file_error import FileError
from validator import RAW_BYTES_MAX

# The Android app gives up on an answer after 15 s.
COPY_S_MAX: Final = 10.0

ONE_COPY: Final = (
    "the message is published, but no other node has its file yet, so the file would be lost with this node;"
    " check the peers with `dayfly doctor`"
)

# Entering takes an upload slot, and gives the reader of the part of a body that is not in memory.
Rest = AbstractAsyncContextManager[Read]


async def read_beginning(receiver: Receiver, body: bytes) -> tuple[bytes, Rest | None]:
    """Go on with the unfinished body of the current request until it ends, or is too long for a text."""
    stream = StreamedBody(Exchange.of(request.scope))
    if len(body) <= RAW_BYTES_MAX:
        async with receiver.body(stream=stream) as read:
            while len(body) <= RAW_BYTES_MAX and (data := await read()):
                body += data
    return body, receiver.body(stream=stream) if len(body) > RAW_BYTES_MAX else None


class Attachments:
    def __init__(self, receiver: Receiver) -> None:
        self._receiver = receiver
        self._bytes_max = receiver.attachment_bytes_max

    async def store(
        self,
        posted: PostedFile,
        head: bytes,
        rest: Rest | None,
        length: int | None,
        new_id: Callable[[], str],
    ) -> ReceivedFile:
        """Publish `head` and `rest` as one file of `length` bytes, if that is known. Raises Problem."""
        if not self._bytes_max:
            detail = "this node takes no attachments (--attachment-max off); send a text, or a link in Attach"
            raise Problem("bad-request", detail, ntfy=40014)
        self._check_size(length or len(head))
        try:
            async with rest or nullcontext() as read:
                with await self._receiver.begin(posted, length) as upload:
                    await upload.write(head)
                    while read and (data := await read()):
                        self._check_size(upload.offset + len(data))
                        await upload.write(data)
                    # A message id holds the time of its record, and an upload can take minutes.
                    upload.posted = replace(posted, id=new_id())
                    return await self._receiver.publish(upload, to_targets=True)
        except FileError as error:
            error.note_failure()
            raise Problem(error.code, error.detail, ntfy=40014 if error.code == "files-off" else 0) from None

    async def hand_off(self, file: File) -> bool:
        """Wait briefly for one peer's copy. Return False if there should be one, and there is none."""
        node = self._receiver.node
        if node.files.replica_map.expected() < 2:
            return True
        timeout_s = min(HANDOFF_S + HANDOFF_S_PER_MIB * file.manifest.size / 2**20, COPY_S_MAX)
        return await self.has_copies(file, Wait(2, timeout_s if node.cluster.has_healthy_peer else 0))

    async def has_copies(self, file: File, wait: Wait) -> bool:
        """Wait for other nodes, and return whether as many have the file as `wait` asks for."""
        try:
            return (await self._receiver.wait_for_nodes(file, wait))[1]
        except Problem:  # too many wait already, but the message is out
            return False

    def _check_size(self, size: int) -> None:
        if size > self._bytes_max:
            raise attachment_too_large(self._bytes_max)
