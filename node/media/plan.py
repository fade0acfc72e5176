"""Choose the resolutions in which to encode a video, and build the arguments for ffprobe and ffmpeg."""

import math
from collections.abc import Sequence
from itertools import pairwise
from typing import Final, NamedTuple

import msgspec

PIXELS_MAX: Final = 8192 * 4352
"""The largest picture that a node decodes (8K). A tiny file can announce pictures of many gigabytes."""

LONG_SIDE_MAX: Final = 4096
FRAMES_PER_S_MAX: Final = 60
"""The limits for a video's longer side, in pixels, and for its frame rate. Many phones cannot play more."""

KEY_FRAME_GAP_S_MAX: Final = 10.0
"""The longest gap between key frames, in seconds, at which a video track is used without re-encoding.

A player can begin only at a key frame.
"""

LEAD_S_MAX: Final = 3.0
"""How many seconds the video and audio tracks may differ in length before the shorter one is padded.

If they differ much more, a player stops at the end of the shorter one.
"""

SOUND_NAME: Final = "a0.mp4"
POSTER_NAME: Final = "poster.jpg"

# The list of formats is the real guard. Without it, a playlist that is named `film.mp4` makes ffmpeg open
# other files of this machine.
_GUARDS: Final = (
    *("-v", "error", "-protocol_whitelist", "file"),
    *("-format_whitelist", "mov,matroska,avi,mpegts,mpeg,flv,ogg,asf", "-max_pixels", str(PIXELS_MAX)),
)

# ffmpeg needs these for each output. The metadata of a phone video says where it was made. `+cmaf` instead of
# `+dash` would let the picture begin 67 ms after the sound.
_PACKAGE: Final = (
    *("-map_metadata", "-1", "-map_chapters", "-1"),
    *("-movflags", "+dash+global_sidx+delay_moov", "-fflags", "+bitexact", "-f", "mp4"),
)
_SOUND: Final = ("-c:a", "aac", "-b:a", "128k", "-ac", "2", "-ar", "48000", "-frag_duration", "4000000")
_TONE_MAP: Final = (
    "setparams=color_primaries=bt2020:colorspace=bt2020nc,"  # zscale fails if a file does not name them
    "zscale=t=linear:npl=100,format=gbrpf32le,zscale=p=bt709,tonemap=hable:desat=0,"
    "zscale=t=bt709:m=bt709:r=tv"
)
_NO_CODEC: Final = ("", "none", "unknown")
_KILOBITS_BY_SHORT_SIDE: Final = {360: 700, 480: 1400, 720: 2800, 1080: 5000}


class EncodeError(Exception):
    """Raised if a video could not be encoded. The error message says why.

    Attributes:
        code: a short name for the reason, such as `too-long`. The class `TryView` lists all codes.
    """

    def __init__(self, detail: str, code: str = "encoder-failed") -> None:
        super().__init__(detail)
        self.code = code


class _SideData(msgspec.Struct, frozen=True):
    rotation: float | None = None


class ProbedStream(msgspec.Struct, frozen=True):
    """What ffprobe says about one stream of a file. The names are those of ffprobe."""

    codec_type: str = ""
    codec_name: str = ""
    width: int = 0
    height: int = 0
    pix_fmt: str = ""
    field_order: str = "progressive"
    color_transfer: str = ""
    sample_aspect_ratio: str = "1:1"
    r_frame_rate: str = "1/1"
    duration: float = 0.0
    disposition: dict[str, int] = {}
    side_data_list: list[_SideData] = []

    @property
    def is_hdr(self) -> bool:
        """Whether the video has HDR colours. Without conversion, they look pale on most screens."""
        return self.color_transfer in ("smpte2084", "arib-std-b67")

    @property
    def is_interlaced(self) -> bool:
        """Whether the video is interlaced: odd and even pixel rows were recorded at different times."""
        return self.field_order not in ("progressive", "unknown")

    @property
    def shown_size(self) -> tuple[float, float]:
        """The width and height of the video as a player shows it, after stretching and rotating it."""
        size = (self.width * _ratio(self.sample_aspect_ratio), self.height)
        # Phones store a portrait video as landscape, together with a rotation angle.
        is_turned = any(45 < (side.rotation or 0) % 180 < 135 for side in self.side_data_list)
        return (size[1], size[0]) if is_turned else size


class _Format(msgspec.Struct, frozen=True):
    format_name: str = ""
    duration: float = 0.0


class _Answer(msgspec.Struct, frozen=True):
    streams: list[ProbedStream]
    format: _Format


class ProbedFile(NamedTuple):
    """What ffprobe has found in a media file.

    `duration_s` is 0 if the file stores no duration, as in videos that a web browser has recorded.
    """

    format: str
    duration_s: float
    picture: ProbedStream | None
    has_sound: bool
    loses_sound: bool  # there is sound, but ffmpeg does not know its format


class PlannedFile(NamedTuple):
    """One file that ffmpeg must write: the video track at one resolution, or the audio (`width` is 0)."""

    name: str
    width: int
    height: int
    arguments: tuple[str, ...]


def probe_arguments(source: str) -> list[str]:
    """Return the arguments with which ffprobe describes the file at this path."""
    fields = ",".join(ProbedStream.__struct_fields__)
    entries = f"format=format_name,duration:stream={fields}:stream_disposition:stream_side_data=rotation"
    return [*_GUARDS, "-of", "json", "-show_entries", entries, f"file:{source}"]


def read_probe(output: bytes, duration_s_max: float) -> ProbedFile:
    """Parse ffprobe's description of a media file. Raises EncodeError if the file cannot be encoded."""
    try:
        answer = msgspec.json.decode(output, type=_Answer, strict=False)
    except ValueError as error:
        raise EncodeError(f"cannot read the answer of ffprobe: {error}") from None
    streams = [s for s in answer.streams if not s.disposition.get("attached_pic")]  # cover art is no video
    picture = next((s for s in streams if s.codec_type == "video"), None)
    sound = next((s for s in streams if s.codec_type == "audio"), None)
    if loses_sound := sound is not None and sound.codec_name in _NO_CODEC:
        sound = None
    if picture is None and sound is None:
        raise EncodeError("the file has neither a picture nor sound that ffmpeg knows", "not-media")
    if picture is not None and (
        picture.codec_name in _NO_CODEC or not 0 < picture.width * picture.height <= PIXELS_MAX
    ):
        raise EncodeError("the picture cannot be read, or is larger than 8K", "not-media")
    # The duration of the whole file includes streams that we leave out, such as subtitles.
    duration_s = max(s.duration for s in (picture, sound) if s is not None) or answer.format.duration
    check_duration(duration_s, duration_s_max)
    return ProbedFile(
        answer.format.format_name.partition(",")[0], duration_s, picture, sound is not None, loses_sound
    )


def check_duration(duration_s: float, duration_s_max: float) -> None:
    """Raise EncodeError if a video is too long."""
    if duration_s > duration_s_max:
        detail = f"the video is longer than {duration_s_max:g} s; shorten it, or raise --video-max"
        raise EncodeError(detail, "too-long")


def check_complete(probe: ProbedFile, made_s: float, *, had_errors: bool) -> None:
    """Raise EncodeError if the encoded video is clearly shorter than the input file declares.

    This detects an incomplete input file, for which ffmpeg still reports success.
    """
    # Only MP4 tells its duration exactly. Other formats count subtitles, or a pause before the first picture.
    if (had_errors or probe.format == "mov") and made_s < probe.duration_s - max(
        1.0, probe.duration_s * 0.02
    ):
        detail = f"the video ends after {made_s:.1f} of {probe.duration_s:.1f} s; upload the whole file"
        raise EncodeError(detail, "incomplete")


def may_copy(probe: ProbedFile) -> bool:
    """Return whether browsers can play the video track without re-encoding.

    Before it copies the track, the caller must also check `has_close_key_frames`.
    """
    picture = probe.picture
    # Small videos are always encoded. So each copy has an encoded quality beside it, which reveals damage.
    return (
        picture is not None
        and probe.format in ("mov", "matroska")
        and (picture.codec_name, picture.pix_fmt) == ("h264", "yuv420p")
        and not (picture.is_interlaced or picture.is_hdr)
        and all(side.rotation is None for side in picture.side_data_list)
        and _ratio(picture.r_frame_rate) <= FRAMES_PER_S_MAX
        and _sizes(picture)[:-1] == [(picture.width, picture.height)]
    )


def key_frame_arguments(source: str) -> list[str]:
    """Return the arguments with which ffprobe lists the frames of the first minute. It decodes none."""
    entries = ("-select_streams", "V:0", "-show_entries", "packet=pts_time,flags", "-read_intervals", "%+60")
    return [*_GUARDS, *entries, "-of", "csv=p=0", f"file:{source}"]


def has_close_key_frames(output: bytes) -> bool:
    """Return whether a video starts with a key frame, and has one every `KEY_FRAME_GAP_S_MAX` or sooner.

    `output` is the list of frames that ffprobe has printed.
    """
    try:
        frames = [(float(line.partition(b",")[0]), b",K" in line) for line in output.split()]
    except ValueError:
        return False
    keys = [time_s for time_s, is_key in frames if is_key]
    if not keys or not 0 <= keys[0] < 0.5:
        return False
    return all(b - a <= KEY_FRAME_GAP_S_MAX for a, b in pairwise([*keys, frames[-1][0]]))


def plan_steps(probe: ProbedFile, *, copy: bool, tone_map: bool, lead_s: float = 0) -> list[PlannedFile]:
    """Return the files that ffmpeg must write: the video tracks, highest resolution first, then the audio.

    Args:
        copy: whether the first file reuses the original video track without re-encoding.
        tone_map: whether to convert HDR colours to standard colours.
        lead_s: the video's duration minus the audio's duration, in seconds. The shorter track is padded.
    """
    steps: list[PlannedFile] = []
    if probe.picture is not None:
        before = ["bwdif"] * probe.picture.is_interlaced + [
            f"tpad=stop_mode=clone:stop_duration={-lead_s}"
        ] * (lead_s < 0)
        # All qualities need their key frames at the same times, or the picture jumps when a player changes.
        key_frames = "source" if copy else "expr:gte(t,n_forced*4)"
        for number, (width, height) in enumerate(_sizes(probe.picture)):
            filters = [*before, f"scale={width}:{height},setsar=1", *[_TONE_MAP] * tone_map, "format=yuv420p"]
            is_copy = copy and number == 0
            codec = ("-c:v", "copy") if is_copy else _x264(filters, min(width, height), key_frames)
            arguments = ("-map", "0:V:0", *codec, "-min_frag_duration", "3000000")
            steps.append(PlannedFile(f"v{number}.mp4", width, height, arguments))
    if probe.has_sound:
        # Gaps become silence, because a player stops where one of its files has nothing.
        fill = "aresample=async=1:first_pts=0" + f",apad=pad_dur={lead_s}" * (lead_s > 0)
        steps.append(PlannedFile(SOUND_NAME, 0, 0, ("-map", "0:a:0", "-af", fill, *_SOUND)))
    return steps


def encode_arguments(source: str, steps: Sequence[PlannedFile], duration_s_max: float) -> list[str]:
    """Return the ffmpeg arguments that write all output files in one run, into the working directory."""
    progress = ("-nostdin", "-nostats", "-y", "-progress", "pipe:1", "-stats_period", "1")
    outputs = [word for step in steps for word in (*step.arguments, *_PACKAGE, step.name)]
    # A file can lie about its duration. Reading a little more than is allowed reveals that.
    return [*progress, *_GUARDS, "-t", str(math.ceil(duration_s_max) + 2), "-i", f"file:{source}", *outputs]


def poster_arguments(source: str, duration_s: float) -> list[str]:
    """Return the ffmpeg arguments that save one frame of a video as its preview image."""
    # Skip the beginning of the video, which is often black.
    reading = ("-nostdin", *_GUARDS, "-ss", f"{duration_s / 10:.3f}", "-i", f"file:{source}")
    return [*reading, "-frames:v", "1", "-q:v", "4", "-f", "image2", "-update", "1", POSTER_NAME]


def _sizes(picture: ProbedStream) -> list[tuple[int, int]]:
    """Return the resolutions (width, height) in which to encode a video.

    There are at most two, because each one takes disk space on every node.
    """
    width, height = picture.shown_size
    short = min(width, height)
    top = min(short, 1080, short * LONG_SIDE_MAX / max(width, height))
    sides = [top, 480] if top >= 720 else [top, 360] if top >= 480 else [top]
    return [(_even(width * side / short), _even(height * side / short)) for side in sides]


def _x264(filters: Sequence[str], short_side: int, key_frames: str) -> tuple[str, ...]:
    kilobits = next(rate for side, rate in _KILOBITS_BY_SHORT_SIDE.items() if short_side <= side)
    return (
        *("-vf", ",".join(filters), "-fpsmax", str(FRAMES_PER_S_MAX)),
        *("-c:v", "libx264", "-preset", "veryfast", "-crf", "23"),
        *("-maxrate", f"{kilobits}k", "-bufsize", f"{2 * kilobits}k"),
        *("-g", "1000", "-sc_threshold", "0", "-force_key_frames", key_frames),
    )


def _even(pixels: float) -> int:
    """Round a width or height to the nearest even number, as H.264 requires. Odd integers round down."""
    return max(math.ceil(pixels / 2 - 0.5) * 2, 2)


def _ratio(text: str) -> float:
    """Convert a ratio such as `4:3` or `30/1` to a number. Return 1 if a part is 0 or not a number."""
    above, _, below = text.replace(":", "/").partition("/")
    return int(above) / int(below) if above.isdigit() and below.isdigit() and int(above) * int(below) else 1.0
