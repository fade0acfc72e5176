"""`/file/TOPIC/NAME.EXT`: the link to a message's file, or to a text that is too long for an event."""

import re
from urllib.parse import quote

from quart import Blueprint, Response

from api.access.grant import Need, current_grant, needs
from api.access.topics import NAME
from api.apps.files.download import DOWNLOAD_ANSWERS, DOWNLOAD_PROBLEMS, RANGE, Downloads, text_response
from api.errors import NtfyProblemView
from api.openapi.declare import TEXT, Parameter, operation
from api.routes.catching_up import misses_need_ready
from api.routes.records import visible_record
from node.node import Node

_ENDING = re.compile(r"\.[A-Za-z0-9]{1,10}\Z")


def link(base_url: str, record_id: str, name: str) -> str:
    """Clients tell a picture by the link's ending. There always is one, so the route can always drop it."""
    ending = _ENDING.search(name)
    return f"{base_url}/file/{quote(record_id)}{ending[0] if ending else '.bin'}"


def make_blueprint(node: Node, downloads: Downloads) -> Blueprint:
    routes = Blueprint("attachments", __name__)

    @routes.get("/file/<topic>/<name>")
    @needs(Need.READ)
    @operation(
        *DOWNLOAD_ANSWERS,
        problems=DOWNLOAD_PROBLEMS,
        parameters=(
            Parameter("topic", "path", "Name of the topic.", {**TEXT, "pattern": f"^{NAME}$"}),
            Parameter("name", "path", "The rest of the record's id, and an ending such as `.png`.", TEXT),
            RANGE,
        ),
        refusal=NtfyProblemView,
    )
    @misses_need_ready(node)
    async def get_attachment(topic: str, name: str) -> Response:
        """Download the attachment of a message of ntfy.

        The message has this link in `attachment.url`."""
        current_grant().require_read(id := f"{topic}/{_ENDING.sub('', name)}")
        record = visible_record(node, id)
        file = node.files.get(record.id)
        return await downloads.answer(file) if file else text_response(record.raw)

    return routes
