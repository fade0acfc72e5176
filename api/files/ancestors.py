"""The routes of two of Dayfly's predecessors: a broadcaster of uploads, and a site that streams videos.

Their answers keep the old formats, but the HTTP status tells the truth.
"""

import trio
from quart import Blueprint, Response, request

from api.dashboard.page import FOLDER, TYPES, StaticFile, answer_file
from api.errors import BroadcasterAnswer, Problem
from api.files.download import DOWNLOAD_ANSWERS, DOWNLOAD_PROBLEMS, RANGE, Downloads, visible_file
from api.files.receive import FORM, UPLOAD_PROBLEMS, ReceivedFile, Receiver, file_path
from api.files.routes import FORM_BODY
from api.http.reply import json_response
from api.openapi.declare import JSON, NOT_MODIFIED, PLAIN, TEXT, ResponseDoc, operation
from api.routes.records import ID

_upload = operation(
    ResponseDoc(200, "The files are stored.", {JSON: BroadcasterAnswer}),
    problems=UPLOAD_PROBLEMS,
    body=FORM_BODY,
    refusal=BroadcasterAnswer,
)
_upload_video = operation(
    ResponseDoc(201, "`Uploaded successfully`", {PLAIN: TEXT}),
    problems=UPLOAD_PROBLEMS,
    parameters=(ID,),
    body=FORM_BODY,
    refusal=TEXT,
)
_video = operation(*DOWNLOAD_ANSWERS, problems=DOWNLOAD_PROBLEMS, parameters=(ID, RANGE), refusal=TEXT)


def make_blueprint(receiver: Receiver, downloads: Downloads) -> Blueprint:
    """Make the routes for clients of the two predecessors."""
    routes = Blueprint("ancestors", __name__)

    @routes.post("/upload")
    @_upload
    async def upload() -> Response:
        """Store the files in a form, as a reader of the old broadcaster did."""
        began_s = trio.current_time()
        await _receive_form(receiver, None)
        data = {"duration": round((trio.current_time() - began_s) * 1000)}
        return json_response(
            BroadcasterAnswer(200, "file uploaded with success", data), {"content-type": JSON}
        )

    @routes.post("/upload/<any_id:id>")
    @_upload_video
    async def upload_video(id: str) -> Response:
        """Store the file in a form under this id, as the old streaming site did."""
        await _receive_form(receiver, id)
        return Response("Uploaded successfully", 201, {"location": file_path(id)}, mimetype=PLAIN)

    @routes.get("/videos/<any_id:id>")
    @_video
    async def video(id: str) -> Response:
        """Download a file or a range of it, as from the old streaming site."""
        return await downloads.answer(visible_file(receiver.node, id))

    @routes.get("/testpage")
    @operation(ResponseDoc(200, "The page.", {"text/html": TEXT}), NOT_MODIFIED)
    async def testpage() -> Response:
        """Open a small page that uploads a video."""
        return answer_file(page)

    page = StaticFile.of((FOLDER / "testpage.html").read_bytes(), TYPES[".html"])
    return routes


async def _receive_form(receiver: Receiver, id: str | None) -> list[ReceivedFile]:
    if request.mimetype != FORM:
        raise Problem("bad-request", f"this route needs a form ({FORM}); send it with curl -F file=@FILE")
    return await receiver.receive(id)
