"""`/play/{id}`: a page that plays a video. If the serving node fails, the player switches to another node."""

import re
from functools import cache
from pathlib import Path
from typing import Final

from quart import Blueprint, Response, request

from api.access.client_location import ClientLocation
from api.access.grant import Need, needs
from api.apps.dashboard.page import FOLDER, HEADERS, answer_file, read_static
from api.apps.files.download import EXACT
from api.openapi.declare import NOT_MODIFIED, TEXT, ResponseDoc, operation
from api.routes.records import ID
from node.node import Node

SHAKA: Final = Path(__file__).parent / "vendor" / "shaka-player.dash-es2021.js"

# A Content-Security-Policy cannot name an IPv6 address.
_NAMEABLE: Final = re.compile(r"https?://[A-Za-z0-9.-]{1,80}(:[0-9]{1,5})?")

_ANY_ID: Final = ID._replace(text="Id of the video. The page itself says if there is none.", schema=TEXT)

_read = cache(read_static)


def make_blueprint(node: Node) -> Blueprint:
    routes = Blueprint("player", __name__)

    @routes.get("/play/<any_id:id>")
    @needs(Need.PUBLIC)
    @operation(
        ResponseDoc(200, "The page.", {"text/html": TEXT}),
        NOT_MODIFIED,
        parameters=(_ANY_ID, EXACT._replace(schema=TEXT)),
    )
    async def play(id: str) -> Response:
        """Open a page that plays a video.

        Until encoding has finished, the page plays the original file."""
        nodes = " ".join(["'self'", *other_nodes(node)])
        policy = f"{HEADERS['content-security-policy']}; connect-src {nodes}; media-src blob: {nodes}"
        return answer_file(_read(FOLDER / "play.html"), {"content-security-policy": policy})

    @routes.get("/static/vendor/shaka-player.js")
    @needs(Need.PUBLIC)
    @operation(ResponseDoc(200, "The script.", {"text/javascript": TEXT}), NOT_MODIFIED)
    async def player_script() -> Response:
        """Get Shaka Player, which the page for videos uses."""
        return answer_file(_read(SHAKA))

    return routes


def other_nodes(node: Node) -> list[str]:
    """Return the URLs of the other nodes from which the browser of the current request can get videos."""
    # A browser sends a token or cookie only to the node that asked for it.
    if node.config.read_token is not None or node.config.private:
        return []
    location = ClientLocation.of(request.scope, node.config.public_url)
    urls = [location.url_of(peer) for peer in node.cluster.linked() if peer.keeps_files]
    # Some proxies refuse a response whose headers have more than 4 KiB.
    return [url for url in urls if _NAMEABLE.fullmatch(url)][:16]
