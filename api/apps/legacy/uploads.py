"""The routes of the legacy file broadcaster and video site.

Bodies keep the legacy formats, but the status reports the real outcome.
"""

from contextlib import suppress

import trio
from quart import Blueprint, Response, request

from api.access.grant import Need, needs
from api.apps.dashboard.page import FOLDER, answer_file, read_static
from api.apps.files.download import DOWNLOAD_ANSWERS, DOWNLOAD_PROBLEMS, RANGE, Downloads, newest_file
from api.apps.files.receive import (
    FORM,
    OCTETS,
    UPLOAD_PROBLEMS,
    VERSION_PROBLEMS,
    ReceivedFile,
    Receiver,
    file_path,
    require_encode,
    takes_versions,
    with_warning,
)
from api.apps.files.routes import FORM_BODY, VERSION
from api.apps.legacy.broadcast import Broadcast
from api.apps.series.visible import require_current
from api.errors import Problem
from api.http.body import client_address
from api.http.reply import json_response
from api.http.slots import Slots
from api.http.state import CURRENT_SLOT
from api.legacy_errors import BroadcasterAnswer
from api.openapi.declare import JSON, NOT_MODIFIED, PLAIN, TEXT, ResponseDoc, operation
from api.routes.catching_up import misses_need_ready
from api.routes.records import ID
from node.admission.posts import VERSION_ADVICE
from node.schema.file_error import FileError

# Each holds a connection while it waits for the slowest target.
BROADCASTS_MAX, BROADCASTS_PER_ADDRESS_MAX = 64, 32

_broadcast = operation(
    ResponseDoc(200, "All targets have the files.", {JSON: BroadcasterAnswer}),
    ResponseDoc(207, "Only some targets have the files.", {JSON: BroadcasterAnswer}),
    ResponseDoc(502, "Each target lacks a file, but the node has them all.", {JSON: BroadcasterAnswer}),
    problems=UPLOAD_PROBLEMS,
    body=FORM_BODY,
    refusal=BroadcasterAnswer,
)
_upload = operation(
    ResponseDoc(200, "The files are stored.", {JSON: BroadcasterAnswer}),
    problems=UPLOAD_PROBLEMS,
    body=FORM_BODY,
    refusal=BroadcasterAnswer,
)
_upload_video = operation(
    ResponseDoc(201, "`Uploaded successfully`", {PLAIN: TEXT}),
    problems=VERSION_PROBLEMS,
    parameters=(ID, VERSION),
    body=FORM_BODY,
    refusal=TEXT,
)
_video = operation(*DOWNLOAD_ANSWERS, problems=DOWNLOAD_PROBLEMS, parameters=(ID, RANGE), refusal=TEXT)


def make_blueprint(receiver: Receiver, downloads: Downloads) -> Blueprint:
    routes = Blueprint("legacy_uploads", __name__)
    broadcasts = Slots("broadcasts", BROADCASTS_MAX, BROADCASTS_PER_ADDRESS_MAX)

    @routes.post("/broadcast")
    @needs(Need.POST)
    @_broadcast
    async def broadcast() -> Response:
        """Stream the files of an HTML form to external servers, and keep those that fit on the node."""
        return await _broadcast_form(receiver, broadcasts)

    @routes.post("/upload")
    @needs(Need.POST)
    @_upload
    async def upload() -> Response:
        """Upload files as an HTML form. For clients of the file broadcaster that Dayfly replaces."""
        began_s = trio.current_time()
        await _receive_form(receiver, None)
        data = {"duration": round((trio.current_time() - began_s) * 1000)}
        return json_response(
            BroadcasterAnswer(200, "file uploaded with success", data), {"content-type": JSON}
        )

    @routes.post("/upload/<any_id:id>")
    @needs(Need.POST)
    @_upload_video
    async def upload_video(id: str) -> Response:
        """Upload a file as an HTML form. For clients of the video site that Dayfly replaces.

        The file is stored under the id in the path.
        """
        file, is_new, warning = (await _receive_form(receiver, id))[0]
        # Clients of the old site often send neither a type nor a useful name.
        if is_new and file.manifest.type == OCTETS and request.args.get("encode") != "no":
            with suppress(FileError, Problem):
                require_encode()
                receiver.node.videos.encode(file)
        response = Response("Uploaded successfully", 201, {"location": file_path(id)}, mimetype=PLAIN)
        return with_warning(response, warning)

    @routes.get("/videos/<any_id:id>")
    @needs(Need.READ)
    @_video
    @misses_need_ready(receiver.node)
    async def video(id: str) -> Response:
        """Download a file or a part of it. For clients of the video site that Dayfly replaces."""
        await require_current(receiver.node, id)
        return await downloads.answer(newest_file(receiver.node, id))

    @routes.get("/testpage")
    @needs(Need.PUBLIC)
    @operation(ResponseDoc(200, "The page.", {"text/html": TEXT}), NOT_MODIFIED)
    async def testpage() -> Response:
        """Open a small page that uploads a video."""
        return answer_file(page)

    page = read_static(FOLDER / "testpage.html")
    return routes


async def _broadcast_form(receiver: Receiver, broadcasts: Slots) -> Response:
    _require_form()
    address = client_address(request.scope)
    wait_s = CURRENT_SLOT.get().begin_transfer(has_body=True)
    await broadcasts.wait(address, wait_s)
    with broadcasts.one(address):
        return await Broadcast(receiver).answer()


async def _receive_form(receiver: Receiver, id: str | None) -> list[ReceivedFile]:
    _require_form()
    try:
        return await receiver.receive(id)
    except Problem as problem:
        if not takes_versions(id):
            problem.detail = problem.detail.replace(VERSION_ADVICE, "")
        raise


def _require_form() -> None:
    if request.mimetype != FORM:
        raise Problem("bad-request", f"this route needs a form ({FORM}); send it with curl -F file=@FILE")
