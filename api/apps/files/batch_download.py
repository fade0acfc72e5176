"""`GET /v1/file-batches`: many small files in one response."""

from contextlib import suppress

from quart import Blueprint, Response, request

from api.access.grant import Need, needs
from api.apps.files.download import visible_file
from api.errors import Problem
from api.openapi.declare import BYTES, TEXT, Parameter, ResponseDoc, operation
from node.apps.files.files import File
from node.node import Node
from node.schema.file_error import FileError
from node.schema.files import BATCH_FILES_MAX
from validator.manifest import CHUNK_BYTES

_HEADERS = {
    "content-type": "application/octet-stream",
    "content-disposition": "attachment",
    "content-security-policy": "sandbox; default-src 'none'",
    "x-content-type-options": "nosniff",
    "cache-control": "no-store",
}

_get = operation(
    ResponseDoc(200, "For each id a line with the size and then the bytes, or `-`.", {"*/*": BYTES}),
    problems=("too-large",),
    parameters=(Parameter("ids", "query", "The exact ids of files, one on each line.", TEXT),),
)


def add_batch_download(routes: Blueprint, node: Node) -> None:
    @routes.get("/v1/file-batches")
    @needs(Need.READ)
    @_get
    async def get_file_batch() -> Response:
        """Download many small files, up to 1 MiB in all.

        It never waits. For a file that is left out, `/v1/files/{id}` has the bytes or the reason."""
        ids = list(filter(None, request.args.get("ids", "").split("\n")))
        if len(ids) > BATCH_FILES_MAX:
            raise Problem("too-large", f"a batch may have at most {BATCH_FILES_MAX} files; ask for fewer")
        contents = dict[int, bytes]()
        room = CHUNK_BYTES
        for number, id in enumerate(ids):
            file = _whole(node, id)
            if file and file.manifest.size <= room:
                contents[number] = file.manifest.content
                room -= file.manifest.size
        read = await node.files.copies.read_small(list(contents.values())) if contents else []
        found = dict(zip(contents, read, strict=True))
        parts = list[bytes]()
        for number, id in enumerate(ids):
            data = found.get(number)
            is_sent = data is not None and node.get(id) is not None  # it may be retracted by now
            parts.append(b"%d\n%b" % (len(data or b""), data or b"") if is_sent else b"-\n")
        return Response(b"".join(parts), 200, _HEADERS)


def _whole(node: Node, id: str) -> File | None:
    """Return a file, or None alike if it is absent, ended, incomplete here, or not the client's to read."""
    with suppress(Problem, FileError):
        file = visible_file(node, id)
        if node.series.has_ended(file.record):  # An inbox must see its description, which says so.
            return None
        node.files.content(file)
        return file if node.files.is_whole(file.manifest.content) else None
    return None
