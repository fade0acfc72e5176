"""`POST /broadcast`: targets get each file of the form while it arrives, and the node keeps it if it fits.

If the file fits, no target slows the upload, and after a broken connection the node sends the file again from
its disk. A web server gets a request with `Content-Length`. If the client's own request is chunked, the
server gets a chunked one first.

If it does not fit, the slowest target sets the pace. A target that accepts no bytes for 20 s while others
wait is dropped; a bucket has two minutes for each part. A target whose connection breaks has failed, unless
the bytes to send again are still in the buffer of 4 MiB.

- The node knows only the length of the whole form. It keeps a file if all that remains of the form fits, so
  put small files last.
- Without a `Content-Length`, the node stores the file until it runs out of room, and then goes on without
  keeping the file. If a target then needs more than half an hour to catch up, the other targets get so few
  bytes meanwhile that they may time out.
- If several large files of one form are kept, a web server gets an aborted request for each file but the
  last, and then a second request with the whole file. Files can arrive in another order.
- A signed file must fit on the node, and goes to the targets only when the upload is complete. A node with
  `--files off`, or without targets, passes nothing through.
"""

from contextlib import ExitStack, closing

import msgspec
import trio
from msgspec.structs import replace
from quart import Response, request

from api.apps.files.bodies import FormFile
from api.apps.files.receive import (
    FormFiles,
    ReceivedFile,
    Receiver,
    copy,
    file_path,
    goes_to_targets,
    naming_stored,
    posted_file,
)
from api.http.reply import json_response
from api.legacy_errors import BroadcasterAnswer
from api.openapi.declare import JSON
from node.apps.files.targets.queues import Transfer
from node.apps.files.uploads import PostedFile, Upload, content_type_of
from node.inputs.media_types import HEAD_BYTES
from node.names.new_id import new_id
from node.schema.file_error import FileError
from node.schema.files import TargetView


class _Passed(msgspec.Struct, frozen=True):
    """A file that the node did not keep."""

    name: str
    no_room: FileError
    results: list[TargetView]


class Broadcast:
    """One request."""

    def __init__(self, receiver: Receiver) -> None:
        self._receiver = receiver
        self._node = receiver.node
        self._kept: list[ReceivedFile] = []
        self._passed: list[_Passed] = []
        self._ids: list[str] = []  # of both, in the order of the form
        self._is_lost = False  # a file is neither here nor at any target

    async def answer(self) -> Response:
        began_s = trio.current_time()
        await self._receive()
        files = [received.file for received in self._kept]
        results = await self._node.targets.wait(files) if files else []
        results = _merged([*results, *(result for passed in self._passed for result in passed.results)])
        failed = sum(result.status != 200 for result in results)
        data = {
            "duration": round((trio.current_time() - began_s) * 1000),
            **{
                r.target: BroadcasterAnswer(r.status, r.message, {"duration": r.duration_ms}) for r in results
            },
        }
        status = 200 if not failed else 207 if failed < len(results) else 507 if self._passed else 502
        message = f"{failed} of {len(results)} failed" if failed else "ok"
        if self._passed:
            names = ", ".join(passed.name for passed in self._passed)
            message += f"; the node has not kept {names}: {self._passed[0].no_room.detail}"
            if status == 507:
                self._passed[-1].no_room.note_failure()
        headers = {"content-type": JSON} | ({"location": file_path(files[0].record.id)} if files else {})
        response = json_response(
            BroadcasterAnswer(status, message, data, not self._passed, self._ids), headers
        )
        response.status_code = status
        return response

    async def _receive(self) -> None:
        if not (self._node.targets.latest() and goes_to_targets()):
            for received in await self._receiver.receive(None):
                self._keep(received)
            return
        async with self._receiver.body() as read:
            self._node.files.check_on()
            files = self._receiver.form_files(read)
            with naming_stored(self._kept):
                while not self._is_lost and (part := await files.next()):
                    await self._take(files, part)

    async def _take(self, files: FormFiles, part: FormFile) -> None:
        form, posted = files.form, posted_file(None, *part, files.fields_so_far())
        posted = self._receiver.permitted(posted)
        is_signed = posted.signature is not None  # only the whole file shows whether it may go anywhere
        if posted.id is None and not is_signed:  # a bucket needs the id first
            posted = replace(posted, id=new_id(self._node.wall_ms()))
        size_max, is_here = form.part_bytes_max(request.content_length), form.has_whole_part
        with ExitStack() as stack:
            upload, no_room = None, None
            try:
                self._node.uploads.check_space(size_max or 0)
            except FileError as error:
                no_room = _lack_of_room(error, is_signed)
            try:
                if no_room:
                    self._receiver.check(posted, None)
                else:
                    upload = stack.enter_context(await self._receiver.begin(posted, None))
            except FileError as error:
                no_room = _lack_of_room(error, is_signed)
            if upload and is_signed:
                await copy(form.read, upload)
                upload.posted = posted_file(posted.id, *part, await files.fields())
                self._keep(await self._receiver.publish(upload, forward=self._node.targets.try_once))
                return
            head = b""
            while len(head) < HEAD_BYTES and (data := await form.read()):
                head += data
            about = posted.id or "", posted.name, content_type_of(posted, head), size_max
            transfer = stack.enter_context(closing(self._node.targets.transfer(*about, upload)))
            if not is_here:
                transfer.start()
            no_room = await _copy(head, files, transfer, upload) or no_room
            if no_room and not transfer.tee.readers:
                self._is_lost = True
            else:
                posted = posted_file(posted.id, *part, await files.fields())
            await self._finish(posted, transfer, upload, no_room)

    async def _finish(
        self, posted: PostedFile, transfer: Transfer, upload: Upload | None, no_room: FileError | None
    ) -> None:
        if no_room is None:
            assert upload is not None
            upload.posted = posted
            async with transfer.tee.moving:
                self._keep(await self._receiver.publish(upload, forward=transfer.keep))
            return
        self._receiver.permitted(posted)
        results = await transfer.finish()
        self._passed.append(_Passed(posted.name, no_room, results))
        self._ids.append(transfer.id)
        self._is_lost = all(result.status != 200 for result in results)

    def _keep(self, received: ReceivedFile) -> None:
        self._kept.append(received)
        self._ids.append(received.file.record.id)


async def _copy(data: bytes, files: FormFiles, transfer: Transfer, upload: Upload | None) -> FileError | None:
    """Copy `data` and the rest of the file. If the spool overflows, return why."""
    tee = transfer.tee
    no_room = None
    while upload and data and not no_room:
        try:
            await upload.write(data)
        except FileError as error:
            no_room = _lack_of_room(error, False)
        else:
            tee.note_spooled(upload.offset)
            data = await files.form.read()
    if no_room or not upload:
        transfer.start(everywhere=True)
    while data and tee.readers:
        await tee.write(data)
        if upload and tee.path and not tee.needs_spool:
            tee.path = None
            upload.discard()
        data = await files.form.read()
    return no_room


def _lack_of_room(error: FileError, must_fit: bool) -> FileError:
    if error.code != "no-room" or must_fit:
        raise error
    # The traceback would keep this file's buffers until the end of the request.
    return FileError(error.code, error.detail, error.note_failure)


def _merged(results: list[TargetView]) -> list[TargetView]:
    """Return for each target its first failure, or else success."""
    merged: dict[str, TargetView] = {}
    for result in results:
        if (before := merged.get(result.target)) is None or (before.status == 200 and result.status != 200):
            merged[result.target] = result
        elif before.status == 200:
            merged[result.target] = replace(before, duration_ms=before.duration_ms + result.duration_ms)
    return list(merged.values())
