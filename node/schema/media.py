"""The JSON objects that describe videos to clients.

The Python client also imports this module, so keep its dependencies few.
"""

from urllib.parse import quote

import msgspec

JOB_STATES = ("waiting", "encoding", "ready", "dead", "cancelled", "off")


class QualityView(msgspec.Struct, frozen=True):
    """One resolution in which a video can be played. `bandwidth` is in bits per second, without audio."""

    width: int
    height: int
    bandwidth: int


class TryView(msgspec.Struct, frozen=True, omit_defaults=True):
    """One attempt to encode a video. If it failed, `code` is the error code and `detail` the error message.

    Codes: `not-media`, `too-long`, `incomplete`, `encoder-failed`, `no-room`, `node-lost` and `stopped`.
    """

    number: int
    node: str
    time_stamp: int
    code: str = ""
    detail: str = ""


class VideoView(msgspec.Struct, frozen=True, omit_defaults=True):
    """A video and the job that encodes it. Times are Unix milliseconds.

    Attributes:
        id, name, size: those of the uploaded file.
        key: the name of the job.
        state: `waiting`, `encoding`, `ready`, `dead` (failed permanently), `cancelled`, or `off` (this
            cluster cannot encode).
        original, play: the paths of the uploaded file, and of a page that plays the video.
        tries: the tries since a person last asked for a retry.
        detail: the last error, a warning, or why the job waits.
        node: the name of the node that encodes the video, or has encoded it.
        progress: how much is encoded, from 0 to 1. If the value is a guess, `estimated` is true. Only the
            encoding node knows the exact value.
        left_s: about how many seconds of encoding remain. `progress` and `left_s` are missing if unknown.
        duration_s, qualities, dash, hls, poster: only when the video is ready. The last three are paths.
        resource_id: only in the answer to `POST /v1/jobs`. It repeats the value from the request.
    """

    id: str
    name: str
    size: int
    key: str
    state: str
    time_stamp: int
    expires_at: int
    original: str
    play: str
    tries: list[TryView]
    detail: str = ""
    node: str = ""
    progress: float | None = None
    estimated: bool = False
    left_s: int | None = None
    duration_s: float | None = None
    qualities: list[QualityView] = []
    dash: str = ""
    hls: str = ""
    poster: str = ""
    resource_id: str = ""

    @property
    def is_settled(self) -> bool:
        """Whether the encoding job has ended, with or without success."""
        return self.state not in ("waiting", "encoding")


class JobsView(msgspec.Struct, frozen=True):
    """The videos of the cluster, the newest first. `more` says whether older ones were left out."""

    jobs: list[VideoView]
    more: bool


class MediaView(msgspec.Struct, frozen=True):
    """What a node does about videos.

    Attributes:
        ffmpeg: the path of the program that encodes; empty if the node has none.
        trouble: why the node takes no jobs now; empty if it does.
        encoding: how many videos it encodes now.
        states: how many videos of the cluster are in each state, such as `ready`.
    """

    ffmpeg: str
    trouble: str
    encoding: int
    states: dict[str, int]


def video_path(id: str) -> str:
    """Return the path of the URL of a video."""
    return f"/v1/videos/{quote(id, safe='')}"


def play_path(id: str) -> str:
    """Return the path of the page that plays a video."""
    return f"/play/{quote(id, safe='')}"
