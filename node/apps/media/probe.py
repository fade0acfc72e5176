"""Ask ffprobe what a file holds, and choose the picture and the sound that should play."""

import re
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise
from typing import Final, NamedTuple

import msgspec

# 8K. A tiny file can announce frames of many gigabytes.
PIXELS_MAX: Final = 8192 * 4352

# How much of a video track is searched for key frames.
HEAD_S: Final = 60

# A picture may begin this long after the sound, as when a camera is switched on during a call.
LATE_S_MAX: Final = 600

# How much of a file ffmpeg and ffprobe read to learn the formats of its tracks.
SEARCH_S: Final = 20

# A last frame that lasts longer is held explicitly. ffmpeg 5 would show it as briefly as any other.
STILL_S_MIN: Final = 0.25

# The list of formats is the real guard. Without it, a playlist that is named `video.mp4` makes ffmpeg open
# other files of this machine.
INPUT_OPTIONS: Final = (
    *("-v", "error", "-protocol_whitelist", "file"),
    *("-format_whitelist", "mov,matroska,avi,mpegts,mpeg,flv,ogg,asf", "-max_pixels", str(PIXELS_MAX)),
    # A recorded broadcast tells its size only at the first key frame, which the default of 5 s can miss.
    *("-analyzeduration", f"{SEARCH_S}M", "-probesize", "50M"),
)

_AVI_UNKNOWN_FRAMES: Final = 2**30  # what ffmpeg declares when it writes into a pipe
_TAIL_PACKETS: Final = 64  # more than any codec reorders
_MOTION_FRAMES: Final = 15  # a frame rate is measured over this many, which evens out jitter
_BURST_GAP_S: Final = 0.004  # less than the time between two frames at 240 a second


class EncodeError(Exception):
    """`TryView` lists the values of `code`."""

    def __init__(self, detail: str, code: str = "encoder-failed") -> None:
        super().__init__(detail)
        self.code = code


class _SideData(msgspec.Struct, frozen=True):
    rotation: float | None = None


class ProbedStream(msgspec.Struct, frozen=True):
    """What ffprobe says about one stream of a file. The names are those of ffprobe."""

    index: int = 0
    codec_type: str = ""
    codec_name: str = ""
    profile: str = ""
    width: int = 0
    height: int = 0
    pix_fmt: str = ""
    field_order: str = "progressive"
    color_range: str = ""
    color_space: str = ""
    color_primaries: str = ""
    color_transfer: str = ""
    sample_aspect_ratio: str = "1:1"
    r_frame_rate: str = "1/1"
    avg_frame_rate: str = "0/0"
    time_base: str = "1/1"
    start_time: float = 0.0
    duration: float = 0.0
    nb_frames: int = 0
    disposition: dict[str, int] = {}
    side_data_list: list[_SideData] = []

    @property
    def is_decodable(self) -> bool:
        """Whether this is a picture of an allowed size. Without a decoder, ffprobe learns no pixel format."""
        return self.pix_fmt not in ("", "unknown") and 0 < self.width * self.height <= PIXELS_MAX

    @property
    def is_hdr(self) -> bool:
        """PQ or HLG, which look pale on most screens without tone mapping."""
        return self.color_transfer in ("smpte2084", "arib-std-b67")

    @property
    def is_rgb(self) -> bool:
        return any(letters in self.pix_fmt for letters in ("rgb", "bgr", "gbr", "pal8"))

    @property
    def has_alpha(self) -> bool:
        # With other codecs, screen recorders write 32 bits of RGB, and may leave the fourth byte at 0.
        if self.is_rgb and self.codec_name not in ("png", "qtrle"):
            return False
        return self.pix_fmt.startswith(("rgba", "argb", "yuva", "ya"))

    @property
    def is_interlaced(self) -> bool:
        return self.field_order not in ("progressive", "unknown")

    @property
    def shown_size(self) -> tuple[float, float]:
        """(width, height) after the sample aspect ratio and the rotation."""
        size = (self.width * ratio(self.sample_aspect_ratio), self.height)
        # Phones store a portrait video as landscape, together with a rotation angle.
        is_turned = any(45 < (side.rotation or 0) % 180 < 135 for side in self.side_data_list)
        return (size[1], size[0]) if is_turned else size


class _Format(msgspec.Struct, frozen=True):
    format_name: str = ""
    start_time: float = 0.0
    duration: float = 0.0


class Contents(msgspec.Struct, frozen=True):
    """What the headers of a file announce. A track may still be empty, or have no decoder."""

    streams: list[ProbedStream]
    format: _Format

    def tracks(self, codec_type: str) -> list[ProbedStream]:
        """Return the tracks of one type, those marked as default first. Cover art is no track."""
        tracks = [
            s for s in self.streams if s.codec_type == codec_type and not s.disposition.get("attached_pic")
        ]
        return sorted(tracks, key=lambda s: not s.disposition.get("default"))


class Packet(NamedTuple):
    time_s: float
    duration_s: float
    is_key: bool


class Packets(NamedTuple):
    """Packets of one track in decoding order, without those that have no time, and how many were read."""

    timed: list[Packet]
    total: int
    had_errors: bool = False


class ProbedFile(NamedTuple):
    """The tracks of a file that are encoded.

    Attributes:
        start_s: the time stamp at which the file begins. The result begins at 0.
        duration_s: 0 if the file stores none, as in videos that a browser has recorded.
        head: the packets of the picture's first `HEAD_S`.
        still: from when until when the last frame stays, counted from `start_s`, if that is long.
        peak_rate: the frames a second where the picture moves fastest, or 0 if that is unknown.
    """

    format: str
    start_s: float
    duration_s: float
    picture: ProbedStream | None
    sound: ProbedStream | None
    head: Sequence[Packet] = ()
    still: tuple[float, float] | None = None
    peak_rate: float = 0.0

    @property
    def blind_s(self) -> float:
        """How long the picture runs before its first key frame. Nothing of that can be decoded."""
        return next((p.time_s - self.head[0].time_s for p in self.head if p.is_key), 0.0)


def longer_search(late_s: float) -> list[str]:
    """Return what must follow `INPUT_OPTIONS` to learn the format of a picture that begins so late.

    Other files do without, because all that is searched stays in memory, and MPEG-TS is searched in full.
    """
    return ["-analyzeduration", f"{late_s + SEARCH_S:.0f}M", "-probesize", "1G"] if late_s else []


def probe_arguments(source: str, late_s: float = 0.0) -> list[str]:
    fields = ",".join(ProbedStream.__struct_fields__)
    whole = ",".join(_Format.__struct_fields__)
    entries = f"format={whole}:stream={fields}:stream_disposition:stream_side_data=rotation"
    return [*INPUT_OPTIONS, *longer_search(late_s), "-of", "json", "-show_entries", entries, f"file:{source}"]


def read_contents(output: bytes) -> Contents:
    """Parse the output for `probe_arguments`. Raises EncodeError."""
    try:
        return msgspec.json.decode(output, type=Contents, strict=False)
    except ValueError as error:
        raise EncodeError(f"cannot read the answer of ffprobe: {error}") from None


def packet_arguments(source: str, track: ProbedStream, *, whole: bool) -> list[str]:
    """Return the arguments with which ffprobe lists a track's packets, all or those of the first `HEAD_S`."""
    entries = "packet=pts_time,duration_time,flags:stream=nb_read_packets"
    listing = ("-select_streams", str(track.index), "-count_packets", "-show_entries", entries)
    interval = () if whole else ("-read_intervals", f"%+{HEAD_S}")
    return [*INPUT_OPTIONS, *listing, *interval, "-of", "csv", f"file:{source}"]


def read_packets(output: bytes) -> Packets:
    """Parse the output for `packet_arguments`, whose beginning may be cut off."""
    timed, total = list[Packet](), 0
    for line in output.split():
        with suppress(ValueError):
            match line.split(b","):
                case [b"packet", time_s, duration_s, flags, *_]:
                    lasts_s = 0.0 if duration_s == b"N/A" else float(duration_s)
                    timed.append(Packet(float(time_s), lasts_s, flags.startswith(b"K")))
                case [b"stream", count, *_]:
                    total = int(count)
                case _:
                    pass
    return Packets(timed, total)


def peak_rate(packets: Packets) -> float:
    """Return the highest number of frames a second among these packets, or 0 if they are too few."""
    stamps_s = sorted({packet.time_s for packet in packets.timed})
    # A recorder that stamps frames as they arrive writes a burst after each stall. That is not motion.
    times_s = stamps_s[:1] + [
        later for earlier, later in pairwise(stamps_s) if later - earlier >= _BURST_GAP_S
    ]
    spans = zip(times_s, times_s[_MOTION_FRAMES:], strict=False)
    return max((_MOTION_FRAMES / (last_s - first_s) for first_s, last_s in spans), default=0.0)


def sound_arguments(source: str, track: ProbedStream) -> list[str]:
    """Return the arguments with which ffprobe decodes the beginning of a sound track.

    It prints a line `packet,…` for what it reads, and a line `frame,TIME` for what it can decode.
    """
    entries = "packet=size:frame=best_effort_timestamp_time"
    listing = ("-select_streams", str(track.index), "-show_entries", entries)
    return [*INPUT_OPTIONS, *listing, "-read_intervals", "%+#100", "-of", "csv", f"file:{source}"]


def with_true_start(track: ProbedStream, output: bytes) -> ProbedStream:
    """Take a sound's start from the output for `sound_arguments`. The headers miss a very late one."""
    first = re.search(rb"frame,(-?\d+\.\d+)", output)
    return msgspec.structs.replace(track, start_time=float(first[1])) if first else track


def describe(contents: Contents, picture: ProbedStream | None, sound: ProbedStream | None) -> ProbedFile:
    """Describe a file of which these tracks are encoded. Raises EncodeError if there are none."""
    whole, tracks = contents.format, [s for s in (picture, sound) if s is not None]
    if not tracks:
        detail = "the file is incomplete, or has neither a picture nor sound that ffmpeg knows"
        raise EncodeError(detail, "not-media")
    name = whole.format_name.partition(",")[0]
    # The duration of the whole file includes streams that we leave out, such as subtitles.
    duration_s = max(s.duration for s in tracks) or whole.duration
    return ProbedFile(name, whole.start_time, duration_s, picture, sound)


def last_still(contents: Contents, probe: ProbedFile, tail: Packets) -> tuple[float, float] | None:
    """Return `ProbedFile.still`, given the last packets of the picture.

    Screen recorders store no frame while nothing changes.
    """
    if probe.picture is None or not tail.timed:
        return None
    last = max(tail.timed[-_TAIL_PACKETS:])
    end_s = last.time_s + last.duration_s
    # If frames are reordered, only the track's duration tells. It can be trusted if no frame is missing.
    if probe.format == "mov" and 0 < probe.picture.nb_frames <= tail.total:
        end_s = probe.picture.start_time + probe.picture.duration
    # Matroska has only the duration of the file, and reports an error if that is cut off.
    elif probe.format == "matroska" and len(contents.streams) == 1 and not tail.had_errors:
        end_s = max(end_s, contents.format.duration)
    if end_s - last.time_s <= max(STILL_S_MIN, 1.5 / ratio(probe.picture.r_frame_rate)):
        return None
    return round(last.time_s - probe.start_s, 3), round(end_s - probe.start_s, 3)


def check_duration(duration_s: float, duration_s_max: float) -> None:
    """Raise EncodeError if a video is too long."""
    if duration_s > duration_s_max:
        detail = f"the video is longer than {duration_s_max:g} s; shorten it, or raise --video-max"
        raise EncodeError(detail, "too-long")


def check_complete(probe: ProbedFile, made_s: float, *, had_errors: bool) -> None:
    """Raise EncodeError if the encoded video is clearly shorter than the input file declares.

    This detects an incomplete input file, for which ffmpeg still reports success.
    """
    if probe.format in ("mpegts", "mpeg"):
        return  # they declare nothing: ffprobe takes their duration from the first and the last packet
    if probe.sound is None:
        made_s += probe.blind_s
    # Matroska counts from 0, not from its first packet.
    declared_s = probe.duration_s - (max(probe.start_s, 0) if probe.format == "matroska" else 0)
    # Only MP4 tells its duration exactly. Other formats count subtitles, or a pause before the first picture.
    is_exact = probe.format == "mov"
    # ffprobe shortens the duration of an AVI by the share of its bytes that is missing.
    if probe.format == "avi" and (picture := probe.picture) and picture.nb_frames < _AVI_UNKNOWN_FRAMES:
        whole_s = picture.nb_frames * ratio(picture.time_base)
        if whole_s > picture.duration + 1:
            declared_s, is_exact = whole_s, True
    if (had_errors or is_exact) and made_s < declared_s - max(1.0, declared_s * 0.02):
        detail = f"the video ends after {made_s:.1f} of {declared_s:.1f} s; upload the whole file"
        raise EncodeError(detail, "incomplete")


def left_out(contents: Contents, probe: ProbedFile, rejected: dict[int, str]) -> list[str]:
    """Say what the result lacks. `rejected` has the reason for each track, by index, that cannot be used."""
    notes: list[str] = []
    for codec_type, word, used in (("video", "picture", probe.picture), ("audio", "sound", probe.sound)):
        tracks = sorted(contents.tracks(codec_type), key=lambda s: s.index)
        reasons = " or ".join(dict.fromkeys(rejected[s.index] for s in tracks if s.index in rejected))
        if used is None and tracks:
            notes.append(f"the {word} is left out, because {reasons}")
        elif used is not None and len(tracks) > 1:
            why = f" (another was passed over, because {reasons})" if reasons else ""
            number = [s.index for s in tracks].index(used.index) + 1  # `used` may have corrected fields
            notes.append(f"only {word} track {number} of {len(tracks)} is used{why}")
    if contents.tracks("subtitle"):
        notes.append("the subtitles are left out")
    if probe.blind_s > 0:
        notes.append(f"the first {probe.blind_s:.1f} s of the picture are left out: they have no key frame")
    return notes


def ratio(text: str) -> float:
    """Convert a ratio such as `4:3` or `30/1` to a number. Return 1 if a part is 0 or not a number."""
    above, _, below = text.replace(":", "/").partition("/")
    return int(above) / int(below) if above.isdigit() and below.isdigit() and int(above) * int(below) else 1.0
