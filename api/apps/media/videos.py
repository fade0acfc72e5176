"""`/v1/videos`: show the encoding progress of a video, and serve its manifests and encoded files."""

from contextlib import aclosing, closing
from typing import Final

import trio
from quart import Blueprint, Response, request
from werkzeug.routing import BaseConverter

from api.access.client_location import ClientLocation
from api.access.grant import Need, current_grant, needs
from api.apps.files.download import (
    DOWNLOAD_ANSWERS,
    DOWNLOAD_PROBLEMS,
    EXACT,
    RANGE,
    Downloads,
    newest_file,
    visible_file,
)
from api.apps.files.receive import is_set
from api.apps.media.player import other_nodes
from api.apps.series.visible import require_current
from api.errors import Problem
from api.feeds.hub import Feeds
from api.http.body import client_address, watching
from api.http.params import WAIT_FOR_RECORDS, parse_wait_s
from api.http.reply import json_response
from api.openapi.declare import JSON, TEXT, Parameter, ResponseDoc, operation
from api.routes.catching_up import misses_need_ready
from api.routes.records import ID
from node.apps.files.files import File
from node.apps.files.reading import read_pieces
from node.apps.media.job_index import Job
from node.apps.media.videos import ReadyVideo
from node.node import Node
from node.schema.media import VideoView, video_path

# Fallback nodes in a streaming manifest. A player tries each in turn, with a timeout of 3 s.
SPARE_NODES: Final = 2

VIDEO_HEADERS: Final = {"content-type": JSON, "cache-control": "no-store"}

_DASH, _HLS = "application/dash+xml", "application/vnd.apple.mpegurl"


class VideoPartConverter(BaseConverter):
    """Matches the file name at the end of a video URL, such as `manifest.mpd`.

    Video ids can contain slashes, so the router needs the known file names to find where the id ends.
    """

    regex = r"(?:manifest\.mpd|master\.m3u8|poster\.jpg|[av][0-9]\.(?:mp4|m3u8))"


_show = operation(
    ResponseDoc(200, "The video and its job.", {JSON: VideoView}),
    problems=("bad-id", "not-found", "catching-up", "retracted", "not-media"),
    parameters=(
        ID,
        EXACT,
        WAIT_FOR_RECORDS._replace(text="Wait up to this long until the state of the job changes."),
    ),
)
_part = operation(
    *DOWNLOAD_ANSWERS,
    problems=(*DOWNLOAD_PROBLEMS, "not-media", "too-long"),
    parameters=(
        ID,
        Parameter(
            "name",
            "path",
            "`manifest.mpd` for DASH, `master.m3u8` for HLS, `poster.jpg`, or a name from a manifest.",
            {**TEXT, "pattern": f"^{VideoPartConverter.regex}$"},
        ),
        Parameter("result", "query", "Manifests add this, so that a player never mixes two results.", TEXT),
        Parameter("failover", "query", "`yes`: `master.m3u8` also names two other nodes.", TEXT),
        EXACT,
        RANGE,
    ),
)


def make_blueprint(node: Node, feeds: Feeds, downloads: Downloads) -> Blueprint:
    routes = Blueprint("videos", __name__)

    @routes.get("/v1/videos/<any_id:id>")
    @needs(Need.READ)
    @_show
    @misses_need_ready(node)
    async def show_video(id: str) -> Response:
        """Show a video: how far its job is, and where to play it.

        The id is that of the uploaded file. A name with versions means the newest."""
        wait_s = parse_wait_s("wait", request.args.get("wait") or "0s")
        if not is_set("exact"):
            await require_current(node, id)
        view = node.videos.describe(_job(node, id))
        if wait_s and not view.is_settled:
            await _wait_for_change(node, feeds, view, wait_s)
            view = node.videos.describe(_job(node, id))
        return json_response(view, VIDEO_HEADERS)

    @routes.get("/v1/videos/<any_id:id>/<video_part:name>")
    @needs(Need.READ)
    @_part
    @misses_need_ready(node)
    async def get_video_part(id: str, name: str) -> Response:
        """Get one file of an encoded video: a playlist, a video or audio track, or the preview image."""
        if request.scope["raw_path"].lower().endswith(f"%2f{name}".encode()):
            return await show_video(f"{id}/{name}")  # this slash belongs to the id
        asked = request.args.get("result")
        if asked is None and not is_set("exact"):
            await require_current(node, id)
        video = _first_version(node, id, asked) or _ready(node, id)
        if asked not in (None, video.tag):
            raise Problem("not-found", "this node has another result for the video; load the manifest again")
        response = await _answer_part(node, downloads, id, video, name)
        if "location" in response.headers:
            response.headers["location"] += f"?result={video.tag}"
        # The page of another node must be able to read this. Other sites cannot, because they cannot guess
        # the tag. For those in --http-origin, the server adds the header itself.
        if asked and request.headers.get("origin") not in node.config.http_origin:
            response.headers["access-control-allow-origin"] = "*"
        response.headers["access-control-expose-headers"] = "Content-Range"
        return response

    return routes


def refuse_unusable(view: VideoView) -> None:
    """Raise Problem if encoding has failed because the file is not a video, is incomplete or is too long."""
    for each in view.tries:
        if view.state == "dead" and each.code in ("not-media", "incomplete", "too-long"):
            raise Problem("too-long" if each.code == "too-long" else "not-media", each.detail)


def _job(node: Node, id: str) -> Job:
    file = visible_file(node, id) if is_set("exact") else newest_file(node, id)
    job = node.videos.job_of(file)
    if job is None:
        detail = f"this file has the type {file.manifest.type}; if it is a video, send its id to /v1/jobs"
        raise Problem("not-media", detail)
    return job


def _first_version(node: Node, id: str, tag: str | None) -> ReadyVideo | None:
    """The URLs in a manifest have its tag but no `exact`, and the id of a first version is also the name."""
    file = node.files.get(id) if tag and current_grant().may_read(id) else None
    job = file and node.videos.job_of(file)
    video = node.videos.ready(job) if job else None
    return video if video and video.tag == tag else None


def _ready(node: Node, id: str) -> ReadyVideo:
    job = _job(node, id)
    if video := node.videos.ready(job):
        return video
    view = node.videos.describe(job)
    refuse_unusable(view)
    raise Problem("not-found", f"the video is not ready, its job is {view.state}; play {view.original}")


async def _wait_for_change(node: Node, feeds: Feeds, before: VideoView, wait_s: float) -> None:
    videos = node.videos
    with closing(feeds.open("poll", client_address(request.scope))), trio.move_on_after(wait_s) as waiting:
        async with watching(request.scope, lambda _cut: waiting.cancel()):
            while (job := videos.job(before.key)) and videos.state(job) == before.state and not feeds.closing:
                await videos.wait_for_poll()


async def _answer_part(node: Node, downloads: Downloads, id: str, video: ReadyVideo, name: str) -> Response:
    from node.apps.media.manifests import (  # most nodes never need these
        dash_manifest,
        hls_master,
        hls_playlist,
    )
    from node.apps.media.mp4_index import read_index

    query = f"?result={video.tag}"
    if name == "manifest.mpd":
        return _text(dash_manifest(video.encoded, _bases(node, id, video), query), _DASH)
    if name == "master.m3u8":
        # Chrome's own player stops when it changes to another host, and it does that without any failure.
        bases = _bases(node, id, video) if request.args.get("failover") == "yes" else ["./"]
        return _text(hls_master(video.encoded, bases, query), _HLS)
    rendition = next((r for r in video.encoded.renditions if name == f"{r.stem}.m3u8"), None)
    if rendition is None:
        # A player that got this URL from a manifest goes to one of the other nodes when it is refused.
        can_fail_over = "result" in request.args and bool(other_nodes(node))
        return await downloads.answer(_file(node, video, name), may_wait=not can_fail_over)
    file = _file(node, video, rendition.name)
    if elsewhere := await downloads.wait_for_byte(file, 0):
        return elsewhere
    async with aclosing(read_pieces(node.files, file, 0, rendition.index_stop)) as pieces:
        index = read_index(b"".join([piece async for piece in pieces]))
    return _text(hls_playlist(rendition.name, index, query), _HLS)


def _file(node: Node, video: ReadyVideo, name: str) -> File:
    if name not in video.encoded.names:
        raise Problem("not-found", f"this video has no {name}; it has {', '.join(video.encoded.names)}")
    file = node.files.get(video.prefix + name)
    if file is None:
        raise Problem("no-source", f"this node has not heard of {name} yet; try again", {"retry-after": "2"})
    return file


def _bases(node: Node, id: str, video: ReadyVideo) -> list[str]:
    """Return the base URLs for a video's files: this node first, then the peers that hold the most of it."""
    file = node.files.get(video.prefix + video.encoded.names[0])
    location = ClientLocation.of(request.scope, node.config.public_url)
    chunks = (
        {copy.http: copy.chunks for copy in location.copies(node, node.files.spread(file))} if file else {}
    )
    others = sorted(other_nodes(node), key=lambda url: -chunks.get(url, 0))
    return ["./", *(f"{url}{video_path(id)}/" for url in others[:SPARE_NODES])]


def _text(text: str, type: str) -> Response:
    headers = {"content-type": type, "cache-control": "no-store", "x-content-type-options": "nosniff"}
    return Response(text.encode(), 200, headers)
