"""Choose the renditions of a video, and build ffmpeg's arguments.

The arguments also even out what players handle badly:

- A variable frame rate becomes constant, and high enough for the fastest part of the first minute and of
  about the last 30,000 frames.
- A last frame that stays, as in screen recordings, is shown for its whole time.
- Gaps of more than 0.1 s in the sound become silence.
- Full-range colours become limited range. Colours without a label are labelled as BT.709 from 720 lines on,
  and else as BT.601.
- A transparent picture is put on black.
- If the colour matrix changes, one matrix is used throughout, so the colours of the other parts shift.
- If the aspect ratio changes, the first is kept, and later parts get black bars. With ffmpeg 9, a change of
  the pixel aspect ratio alone is not followed.
- If the picture begins after the sound, its first frame is shown until then. ffmpeg holds the sound before
  that frame in memory.
"""

import math
from collections.abc import Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from node.apps.media.probe import HEAD_S, INPUT_OPTIONS, ProbedFile, ProbedStream, longer_search, ratio

# Many phones cannot play more pixels, or more frames a second.
LONG_SIDE_MAX: Final = 4096
FRAMES_PER_S_MAX: Final = 60

# A track with longer GOPs is re-encoded, because a player can seek only to a key frame.
KEY_FRAME_GAP_S_MAX: Final = 10.0

# How long after the start of the file a copied picture may begin. The pause becomes an edit list, which
# Chromium ignores when it streams. This much is not noticed, and is more than the priming of an AAC track.
LATE_S_MAX: Final = 0.045

# If video and audio differ more in length, the shorter is padded. With a much larger gap, a player stops at
# the end of the shorter.
LEAD_S_MAX: Final = 3.0

# A picture has a variable frame rate if it exceeds its declared rate by more than this share.
RATE_JITTER: Final = 0.15

# `aresample` takes a smaller difference between samples and time stamps for jitter, and leaves it.
DRIFT_S_MAX: Final = 0.1

# What a thread of ffmpeg takes for each pixel of the original's picture, and of each picture that it encodes.
# It takes more with over 8 bits or full chroma, and its buffers take as much as some further threads. These
# are rounded up from measurements of 360p to 4K, with up to 32 cores.
_DECODED_PIXEL_BYTES: Final = 5
_ENCODED_PIXEL_BYTES: Final = 20
_DEEP_COLOUR_FACTOR: Final = 1.5
_BUFFER_THREADS: Final = 4
# However many cores they see, a decoder starts at most so many threads, and x264 one for so many rows.
_DECODER_THREADS_MAX: Final = 16
_ROWS_PER_THREAD: Final = 32

SOUND_NAME: Final = "a0.mp4"
POSTER_NAME: Final = "poster.jpg"

# ffmpeg needs these for each output. The metadata of a phone video says where it was made. `+cmaf` instead of
# `+dash` would let the picture begin 67 ms after the sound.
_PACKAGE: Final = (
    *("-map_metadata", "-1", "-map_chapters", "-1"),
    *("-movflags", "+dash+global_sidx+delay_moov", "-fflags", "+bitexact", "-f", "mp4"),
)
_SOUND: Final = ("-c:a", "aac", "-b:a", "128k", "-ac", "2", "-ar", "48000", "-frag_duration", "4000000")
_SOUND_PACKET_S: Final = 1024 / 48000
_TONE_MAP: Final = (
    "setparams=color_primaries=bt2020:colorspace=bt2020nc,"  # zscale fails if a file does not name them
    "zscale=t=linear:npl=100,format=gbrpf32le,zscale=p=bt709,tonemap=hable:desat=0,"
    "zscale=t=bt709:m=bt709:r=tv"
)
# JPEG has only the matrix of BT.601. Without the flags, the way through RGB darkens the picture.
_TO_JPEG: Final = (
    "scale=flags=accurate_rnd+full_chroma_int,format=rgb24,scale=out_color_matrix=bt601,format=yuvj420p"
)
_COPIED_PROFILES: Final = ("Constrained Baseline", "Baseline", "Main", "High")
# The primaries and the transfer that usually go with each colour matrix.
_MATRICES: Final = {
    "bt709": ("bt709", "bt709"),
    "bt470bg": ("smpte170m", "smpte170m"),
    "smpte170m": ("smpte170m", "smpte170m"),
    "smpte240m": ("smpte240m", "smpte240m"),
    "fcc": ("smpte170m", "smpte170m"),
    "bt2020nc": ("bt2020", "bt709"),
}
_NO_LABEL: Final = ("", "unknown", "reserved")
_KILOBITS_BY_SHORT_SIDE: Final = {360: 700, 480: 1400, 720: 2800, 1080: 5000}


class PlannedFile(NamedTuple):
    """One file that ffmpeg must write: the video track at one resolution, or the audio (`width` is 0)."""

    name: str
    width: int
    height: int
    arguments: tuple[str, ...]


def may_copy(probe: ProbedFile) -> bool:
    """Return whether browsers can play the video track without re-encoding.

    Before it copies the track, the caller must also check `open_gop_arguments`.
    """
    picture = probe.picture
    # Small videos are always encoded. So each copy has an encoded rendition too, which reveals damage.
    return (
        picture is not None
        and probe.format in ("mov", "matroska")
        and (picture.codec_name, picture.pix_fmt) == ("h264", "yuv420p")
        and picture.profile in _COPIED_PROFILES
        and not (picture.is_interlaced or picture.is_hdr or picture.color_range == "pc" or probe.still)
        and all(side.rotation is None for side in picture.side_data_list)
        and ratio(picture.r_frame_rate) <= FRAMES_PER_S_MAX
        and not _steady_rate(probe)  # the other rendition would repeat key frames
        and picture.color_space != "reserved"
        and _sizes(picture)[:-1] == [(picture.width, picture.height)]
        and _has_close_key_frames(probe)
    )


def open_gop_arguments(source: str, picture: ProbedStream) -> list[str]:
    """Return the arguments with which ffmpeg lists the non-IDR frames in the first `HEAD_S` of H.264."""
    reading = ("-nostdin", *INPUT_OPTIONS, "-t", str(HEAD_S), "-i", f"file:{source}")
    slices = ("-c", "copy", "-copyinkf", "-bsf:v", "filter_units=pass_types=1")
    return [*reading, "-map", f"0:{picture.index}", *slices, "-f", "framecrc", "pipe:1"]


def has_open_gop(output: bytes) -> bool:
    """Return whether one of those frames counts as a key frame. A segment that begins there needs another."""
    # `framecrc` prints the flags unless they are just "key frame".
    return any(line.startswith(b"0,") and b"F=" not in line for line in output.splitlines())


def plan_steps(probe: ProbedFile, *, copy: bool, tone_map: bool, lead_s: float = 0) -> list[PlannedFile]:
    """Return the files that ffmpeg must write: the video tracks, highest resolution first, then the audio.

    Args:
        copy: whether the first file reuses the original video track without re-encoding.
        tone_map: whether to convert HDR colours to standard colours.
        lead_s: the video's duration minus the audio's duration, in seconds. The shorter track is padded.
    """
    steps: list[PlannedFile] = []
    if (picture := probe.picture) is not None:
        # All renditions need their key frames at the same times, or the picture jumps when a player switches.
        key_frames = "source" if copy else "expr:gte(t,n_forced*4)"
        for number, (width, height) in enumerate(_sizes(picture)):
            filters = [
                *_fit(picture, width, height, tone_map=tone_map),
                *_pace(picture, _steady_rate(probe), probe.still, max(-lead_s, 0)),
            ]
            is_copy = copy and number == 0
            codec = _copy(picture) if is_copy else _x264(filters, min(width, height), key_frames)
            arguments = ("-map", f"0:{picture.index}", *codec, "-min_frag_duration", "3000000")
            steps.append(PlannedFile(f"v{number}.mp4", width, height, arguments))
    if probe.sound is not None:
        fill = _fill_gaps(probe.sound.start_time - probe.start_s)
        if lead_s > 0:
            fill += f",apad=pad_dur={lead_s}"
        steps.append(PlannedFile(SOUND_NAME, 0, 0, ("-map", f"0:{probe.sound.index}", "-af", fill, *_SOUND)))
    return steps


def fitting_threads(
    picture: ProbedStream | None, steps: Sequence[PlannedFile], memory_bytes: int | None, cores: int
) -> int | None:
    """Return how many threads fit into the memory, at least 1. None means that all of ffmpeg's cores do."""
    if picture is None or memory_bytes is None:
        return None
    encoded = sum(step.width * step.height for step in steps if "libx264" in step.arguments)
    thread_bytes: float = (
        picture.width * picture.height * _DECODED_PIXEL_BYTES + encoded * _ENCODED_PIXEL_BYTES
    )
    if picture.is_hdr or picture.pix_fmt not in ("yuv420p", "yuvj420p"):
        thread_bytes *= _DEEP_COLOUR_FACTOR
    threads = max(int(memory_bytes / thread_bytes) - _BUFFER_THREADS, 1)
    return threads if threads < cores else None


def encode_arguments(
    source: str,
    steps: Sequence[PlannedFile],
    duration_s_max: float,
    threads: int | None = None,
    late_s: float = 0.0,
) -> list[str]:
    """Return the ffmpeg arguments that write all output files in one run, into the working directory.

    `threads` is the most for the decoder, and for the filters and the encoder of each output.
    `late_s` is for `longer_search`.
    """

    def limit(option: str, most: int) -> tuple[str, ...]:
        return () if threads is None else (option, str(max(min(threads, most), 1)))

    progress = ("-nostdin", "-nostats", "-y", "-progress", "pipe:1", "-stats_period", "1")
    outputs: list[str] = []
    for step in steps:
        outputs += (
            *step.arguments,
            *limit("-threads", step.height // _ROWS_PER_THREAD),
            *_PACKAGE,
            step.name,
        )
    # A file can lie about its duration. Reading a little more than is allowed reveals that.
    return [
        *progress,
        *limit("-filter_threads", _DECODER_THREADS_MAX),
        *limit("-threads", _DECODER_THREADS_MAX),
        *INPUT_OPTIONS,
        *longer_search(late_s),
        "-t",
        str(math.ceil(duration_s_max) + 2),
        "-i",
        f"file:{source}",
        *outputs,
    ]


def relabel_arguments(picture: ProbedStream | None, errors: bytes) -> list[str]:
    """Return the input options for a second run, if ffmpeg has refused the picture's colour matrix.

    Some phones label it as "reserved", which ffmpeg 7.1 refuses before any filter can correct it. The options
    cannot be given at once, because releases before 7 do not know them.
    """
    if picture is None or picture.codec_name not in ("h264", "hevc") or b"Invalid color" not in errors:
        return []
    return [f"-bsf:{picture.index}", f"{picture.codec_name}_metadata=matrix_coefficients=2"]  # unspecified


def is_out_of_step(packets: int, duration_s: float) -> bool:
    """Return whether the packets of an encoded sound, played in a row, clearly miss its duration."""
    return packets > 0 and abs(packets * _SOUND_PACKET_S - duration_s) > DRIFT_S_MAX


def poster_arguments(source: str, duration_s: float) -> list[str]:
    """Return the arguments that save one frame as the preview image."""
    # Skip the beginning of the video, which is often black.
    reading = ("-nostdin", *INPUT_OPTIONS, "-ss", f"{duration_s / 10:.3f}", "-i", f"file:{source}")
    colours = ("-vf", _TO_JPEG)
    return [*reading, *colours, "-frames:v", "1", "-q:v", "4", "-f", "image2", "-update", "1", POSTER_NAME]


def _has_close_key_frames(probe: ProbedFile) -> bool:
    """Return whether the file starts with a key frame, and has one every `KEY_FRAME_GAP_S_MAX` or sooner."""
    keys = [packet.time_s for packet in probe.head if packet.is_key]
    if not keys or keys[0] < 0 or abs(keys[0] - probe.start_s) > LATE_S_MAX:
        return False
    return all(b - a <= KEY_FRAME_GAP_S_MAX for a, b in pairwise([*keys, probe.head[-1].time_s]))


def _fill_gaps(start_s: float) -> str:
    """Return the filters that put silence into the gaps of a sound, and before its start at `start_s`.

    A player stops where one of its files has nothing.
    """
    # ffmpeg builds the filters anew when the channels or the sample rate change, so `first_pts=0` would pad
    # from 0 each time. Instead, the very first frame of a late sound moves before 0. That opens a gap which
    # is wide enough for `aresample` to fill, and `atrim` cuts the excess, with that frame.
    is_late_start = f"eq(N,0)*between(T,0.001,{start_s + 0.1:.3f})"
    return f"asetpts='if({is_late_start},-1/TB,PTS)',aresample=async=1,atrim=start=0"


def _colour_labels(picture: ProbedStream) -> dict[str, str]:
    """Return the result's colour matrix, and the other labels that the original lacks, by ffmpeg's names.

    Without all three labels each player guesses, and differently for each rendition.
    """
    if picture.color_space in _MATRICES:
        matrix = picture.color_space
    elif picture.is_rgb or picture.height >= 720:  # Chromium guesses so when it plays the original
        matrix = "bt709"
    else:
        matrix = "smpte170m"
    primaries, transfer = _MATRICES[matrix]
    labels = {"colorspace": matrix}
    if picture.color_primaries in _NO_LABEL:
        labels["color_primaries"] = primaries
    if picture.color_transfer in _NO_LABEL:
        labels["color_trc"] = transfer
    return labels


def _copy(picture: ProbedStream) -> tuple[str, ...]:
    """Return the arguments that copy the track, and label its colours in the container."""
    labels = [word for name, value in _colour_labels(picture).items() for word in (f"-{name}", value)]
    return ("-c:v", "copy", *labels)


def _fit(picture: ProbedStream, width: int, height: int, *, tone_map: bool) -> list[str]:
    """Return the filters that turn each frame into limited-range 4:2:0 of this size."""
    # A frame of another shape than the first gets bars. The 1 % keeps rounding from making any.
    shape = picture.shown_size[0] / picture.shown_size[1]
    fitted_width = f"if(lt(dar,{shape * 0.99:.6f}),max(2,2*round({width / 2 / shape:.6f}*dar)),{width})"
    fitted_height = f"if(gt(dar,{shape * 1.01:.6f}),max(2,2*round({height / 2 * shape:.6f}/dar)),{height})"
    scale = f"scale=w='{fitted_width}':h='{fitted_height}':eval=frame:out_range=tv"
    # Players believe the container. Some decoders, such as VP8's, label their frames otherwise.
    labels = []
    if picture.color_range in ("tv", "pc"):
        labels.append(f"setparams=range={picture.color_range}")
    if picture.color_space in _MATRICES:
        labels.append(f"setparams=colorspace={picture.color_space}")
    elif picture.is_rgb:
        scale += ":out_color_matrix=bt709,format=yuv420p,setparams=colorspace=bt709"
    filters = ["bwdif"] if picture.is_interlaced else []
    filters += labels
    if picture.has_alpha:
        # H.264 has no transparency, and a logo may have its shape only there. This puts the picture on black.
        # If ffmpeg converts to these planes by itself, full-range colours come out wrong.
        planes = "format=gbrap" if picture.is_rgb else "scale=out_range=tv,format=yuva444p16"
        filters += [planes, "premultiply=inplace=1"]
    filters.append(scale)
    if tone_map:
        filters.append(_TONE_MAP)
    elif not picture.is_hdr:
        filters += [f"setparams={name}={value}" for name, value in _colour_labels(picture).items()]
    return [*filters, "format=yuv420p", f"pad={width}:{height}:-1:-1:eval=frame", "setsar=1"]


def _steady_rate(probe: ProbedFile) -> float | None:
    """Return the constant frame rate that keeps the motion of a picture with a variable one, or else None.

    ffmpeg would take the rate of the first frames or the average. Both are low in a quiet screen recording.
    """
    picture = probe.picture
    if picture is None or picture.is_interlaced:
        return None
    first_rate = ratio(picture.r_frame_rate)
    if probe.peak_rate <= min(first_rate, ratio(picture.avg_frame_rate)) * (1 + RATE_JITTER):
        return None
    # With a multiple, the slower frames stay evenly spaced.
    factor = max(math.ceil(probe.peak_rate / first_rate - RATE_JITTER), 1)
    return min(first_rate * factor, FRAMES_PER_S_MAX)


def _pace(
    picture: ProbedStream, rate: float | None, still: tuple[float, float] | None, more_s: float
) -> list[str]:
    """Return the filters that set any `rate`, and show the last frame for its time and `more_s` longer."""
    if still is None:
        filters = [f"fps={rate}"] if rate else []
        if more_s > 0:
            filters.append(f"tpad=stop_mode=clone:stop_duration={more_s}")
        return filters
    rate = rate or min(ratio(picture.r_frame_rate), FRAMES_PER_S_MAX)
    from_s, until_s = still[0], still[1] + more_s
    # Depending on codec and release, `tpad` begins one frame after the last or after its whole duration.
    # `fps` fills the gap, and `trim` cuts the excess.
    padding = f"tpad=stop_mode=clone:stop_duration={until_s - from_s:.3f}"
    return [padding, f"fps={rate}", f"trim=end={until_s:.3f}"]


def _sizes(picture: ProbedStream) -> list[tuple[int, int]]:
    """Return (width, height) of each rendition: at most two, because each takes disk space on every node."""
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
    """H.264 with 4:2:0 needs even sizes. Odd integers round down."""
    return max(math.ceil(pixels / 2 - 0.5) * 2, 2)
