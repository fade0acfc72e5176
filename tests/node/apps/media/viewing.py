"""Judge what a viewer gets: decode a result, and compare it with its original.

A test clip has three stripes: a colour, a flash once a second, and a grey that changes with each frame. Its
sound beeps once a second.
"""

import json
import re
import subprocess
from array import array
from itertools import pairwise
from typing import NamedTuple

import pytest

TOLERANCE_S = 0.05
COLOUR_TOLERANCE = 8  # of 255; compression shifts this green by up to 6, and the wrong matrix by 17 or more
SAMPLES_PER_S = 8000


def stripes(seconds, *, rate=25, size="96x54", matrix="bt601", times="PTS"):
    """Return ffmpeg's input for a picture without colour labels. `times` is an expression of `setpts`."""
    others = "if(lt(X,4),255*gte(mod(T,1),0.5),mod(N,5)*60)"
    channels = ":".join(f"{c}='if(lt(X,2),{v},{others})'" for c, v in (("r", 32), ("g", 160), ("b", 64)))
    drawn = f"color=s=6x2:r={rate}:d={seconds},setpts='{times}',format=gbrp,geq={channels}:i=n"
    scale = f"scale=s={size}:flags=neighbor:out_color_matrix={matrix}:out_range=tv"
    return f"-f lavfi -i {drawn},{scale},format=yuv420p,setsar=1,setparams=colorspace=unknown"


def beeps(seconds, *, rate=48000):
    """Return ffmpeg's input for a sound."""
    return f"-f lavfi -i aevalsrc='sin(4000*t)*between(mod(t,1),0.5,0.7)/2':s={rate}:d={seconds}"


class Seen(NamedTuple):
    flashes_s: list[float]
    moving_frames: int
    colour: tuple[int, ...]


def differences(original, folder, result):
    """Return a sentence for each way in which the files of `result` differ from the original."""
    found = []

    def compare(what, got, wanted, tolerance):
        if got != pytest.approx(wanted, abs=tolerance):
            found.append(f"{what}: {got} instead of {wanted}")

    picture, *sounds = _streams(original)
    guess = "bt709" if picture["height"] >= 720 else "bt601"
    wanted = _watch(original, _matrix(picture) or guess, is_streamed=False)
    assert wanted.flashes_s
    assert result.pictures
    for name in (each.name for each in result.pictures):
        labels = _streams(folder / name)[0]
        # Chromium ignores a matrix without the other labels, and players differ in what they guess.
        is_labelled = _matrix(labels) and {"color_primaries", "color_transfer"} <= set(labels)
        for matrix in [_matrix(labels)] if is_labelled else ["bt601", "bt709"]:
            seen = _watch(folder / name, matrix, is_streamed=True)
            compare(f"colour of {name}", seen.colour, wanted.colour, COLOUR_TOLERANCE)
        compare(f"flashes of {name}", seen.flashes_s, wanted.flashes_s, TOLERANCE_S)
        compare(f"moving frames of {name}", seen.moving_frames, wanted.moving_frames, 2)
    poster = _watch(folder / result.poster, "bt601", is_streamed=False)
    compare("colour of the poster", poster.colour, wanted.colour, COLOUR_TOLERANCE)
    if sounds:
        beeps_s = _listen(original, is_streamed=False)
        assert beeps_s
        compare("beeps", _listen(folder / "a0.mp4", is_streamed=True), beeps_s, TOLERANCE_S)
    return found


def _streams(path):
    command = ["ffprobe", "-v", "fatal", "-show_streams", "-of", "json", path]
    return json.loads(subprocess.check_output(command))["streams"]


def _matrix(stream):
    return {"bt709": "bt709", "smpte170m": "bt601", "bt470bg": "bt601"}.get(stream.get("color_space"))


def _decode(path, options):
    """Return the output and the log. A second output keeps all tracks in use, and so on one time line."""
    command = ["ffmpeg", "-nostdin", "-nostats", "-threads", "1", "-i", path, *options.split(), "-"]
    finished = subprocess.run([*command, "-c", "copy", "-f", "null", "-"], capture_output=True, check=True)
    return finished.stdout, finished.stderr.decode()


def _watch(path, matrix, *, is_streamed):
    """Decode the middle of each stripe. A browser that streams ignores a pause before the first frame."""
    scale = f"scale=3:1:flags=neighbor+full_chroma_int:in_color_matrix={matrix}"
    data, log = _decode(path, f"-vf {scale},format=rgb24,showinfo -fps_mode passthrough -f rawvideo")
    times_s = [float(time_s) for time_s in re.findall(r"pts_time:(\S+)", log)]
    start_s = times_s[0] if is_streamed else 0
    steps = zip(times_s[1:], pairwise(data[4::9]), strict=True)
    flashes_s = [round(time_s - start_s, 3) for time_s, (before, now) in steps if before < 128 <= now]
    moving_frames = sum(abs(now - before) > 30 for before, now in pairwise(data[7::9]))
    return Seen(flashes_s, moving_frames, tuple(data[-9:-6]))


def _listen(path, *, is_streamed):
    """Return when the beeps begin. A browser that streams plays all samples in a row, whatever their time."""
    data, log = _decode(path, f"-af aformat=s16:{SAMPLES_PER_S}:mono,ashowinfo -f s16le")
    samples = array("h", data)
    times_s = []
    for stamp_s, count in re.findall(r"pts_time:(\S+).*?nb_samples:(\d+)", log):
        start_s = len(times_s) / SAMPLES_PER_S if is_streamed else float(stamp_s)
        times_s += [start_s + number / SAMPLES_PER_S for number in range(int(count))]
    loud_s = [time_s for time_s, sample in zip(times_s, samples, strict=True) if abs(sample) > 2000]
    # A dropout within a beep counts as a further beep.
    return [round(now, 3) for before, now in pairwise([-1, *loud_s]) if now - before > 0.015]
