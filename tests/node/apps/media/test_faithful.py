"""The result has the duration, sound, shape, colours and timing of the original, or says what it lacks.

`clips/` holds what ffmpeg's command does not write, such as a recording of Chromium's `MediaRecorder`.
"""

import subprocess
from array import array
from itertools import pairwise
from pathlib import Path

import pytest
import trio

from node.apps.media.mp4_index import read_index
from tests.clips import H264, needs_ffmpeg
from tests.node.apps.media.encoders import encoder, failure
from tests.node.apps.media.viewing import beeps, differences, stripes

pytestmark = needs_ffmpeg

CLIPS = Path(__file__).with_name("clips")
PICTURE = "-f lavfi -i testsrc2=s=64x36:r=10:d=2"
TONES = "-f lavfi -i sine=300:r=16000:d=2 -f lavfi -i sine=1200:r=16000:d=2"
GREEN = (31, 160, 63)
heavy = pytest.mark.heavy


def row(*values):
    """A further sample of a kind, which the quick suite leaves out."""
    return pytest.param(*values, marks=heavy)


def ffmpeg(arguments, given=None):
    command = ["ffmpeg", "-v", "fatal", "-y", *arguments.split()]
    return subprocess.run(command, input=given or b"", stdout=subprocess.PIPE, check=True).stdout


@pytest.fixture
def make(tmp_path):
    def make(name, arguments):
        if not arguments:
            return (CLIPS / name).read_bytes()
        ffmpeg(f"{arguments} -threads 1 {tmp_path / name}")
        return (tmp_path / name).read_bytes()

    return make


@pytest.fixture
def encode(tmp_path):
    return lambda original: trio.run(encoder(tmp_path, original).run)


@pytest.fixture
def out(tmp_path):
    return tmp_path / "work"


def pitch(path):
    samples = array("h", ffmpeg(f"-i {path} -ss 0.5 -t 1 -ac 1 -f s16le -"))
    return sum(a < 0 <= b for a, b in pairwise(samples))


def frames(path, crop="scale=1:1", pixels="gray"):
    """Return the bytes of all frames. As in a browser that streams, a pause before the first is ignored."""
    return ffmpeg(f"-i {path} -vf {crop} -fps_mode passthrough -pix_fmt {pixels} -f rawvideo -")


def colour(path):
    return tuple(frames(path, "format=yuv444p,crop=2:2:8:8", "rgb24")[:3])


def with_long_last_frame(original, seconds):
    """Lengthen the last sample of an MP4 file with one track, no edit list and 1000 ticks a second."""
    data, more = bytearray(original), seconds * 1000

    def add(at, amount):
        data[at : at + 4] = (int.from_bytes(data[at : at + 4]) + amount).to_bytes(4)

    for box, offset in ((b"mvhd", 20), (b"tkhd", 24), (b"mdhd", 20)):
        add(data.rindex(box) + offset, more)
    at = data.rindex(b"stts")
    add(at + 8, 1)
    add(at + 12, -1)
    data[at + 20 : at + 20] = (1).to_bytes(4) + (100 + more).to_bytes(4)
    for box in (b"stts", b"stbl", b"minf", b"mdia", b"trak", b"moov"):
        add(data.rindex(box) - 4, 8)
    return bytes(data)


@pytest.mark.heavy
def test_the_sound_stays_in_step_when_its_format_changes(make, encode, out, tmp_path):
    """The first part's sound begins late, and the second's ends early."""
    sounds = (f"-itsoffset 0.2 {beeps(0.8)} -ac 2", f"{beeps(0.75)} -ac 6", f"{beeps(1, rate=44100)} -ac 2")
    parts = [
        make("a.ts", f"{stripes(1)} {sound} {H264} -c:a ac3 -output_ts_offset {at}")
        for at, sound in enumerate(sounds, 1)
    ]
    assert differences(tmp_path / "source", out, encode(b"".join(parts))) == []


QUIET_START = stripes(5, rate=30, times="if(lt(N,120),3*N,240+N)")


@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        row("quiet-start.mp4", f"{QUIET_START} -fps_mode passthrough {H264}"),
        row("unlabelled-720p.mp4", f"{stripes(1, rate=2, size='720x720', matrix='bt709')} {H264}"),
    ],
    ids=["quiet start", "unlabelled 720p"],
)
def test_motion_and_colours_match_the_original(make, encode, out, tmp_path, name, arguments):
    assert differences(tmp_path / "source", out, encode(make(name, arguments))) == []


@pytest.mark.heavy
def test_the_last_picture_stays_for_its_time(make, encode, out):
    result = encode(make("last-picture-stays.mp4", ""))
    assert (result.duration_s, result.warning) == (pytest.approx(7.96, abs=0.05), "")
    assert len(frames(out / "v0.mp4")) == pytest.approx(199, abs=1)


@heavy
def test_the_last_picture_stays_in_matroska(make, encode, monkeypatch):
    monkeypatch.chdir(CLIPS)  # The path of the checkout may have a space, at which the arguments are split.
    original = make("a.mkv", "-i last-picture-stays.mp4 -c copy")
    assert encode(original).duration_s == pytest.approx(7.96, abs=0.2)


@heavy
@pytest.mark.parametrize(
    ("name", "codec", "seconds"),
    [("reordered.mp4", "libx264 -bf 2", 6), ("a.mov", "mjpeg", 1), ("large.mp4", "libx264 -s 640x480", 3)],
)
def test_the_last_picture_stays_with_other_codecs(make, encode, out, name, codec, seconds):
    original = make(name, f"{PICTURE} -c:v {codec} -video_track_timescale 1000 -use_editlist 0")
    for picture in encode(with_long_last_frame(original, seconds)).pictures:
        assert read_index((out / picture.name).read_bytes()).duration_s == pytest.approx(
            2 + seconds, abs=0.25
        )


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("name", "codec"), [("a.ts", "libx264"), row("b.ts", "mpeg2video"), row("a.mkv", "libx264")]
)
def test_a_recording_may_begin_between_two_key_frames(make, encode, name, codec):
    drop = r"-bsf:v noise=drop=lt(n\,10)"
    options = (
        f"-c:v {codec} -g 200 -keyint_min 200 -bf 0 -sc_threshold 1000000000" if "mpeg" in codec else H264
    )
    result = encode(make(name, f"-f lavfi -i testsrc2=s=64x36:r=25:d=10 {options} -g 200 {drop}"))
    assert result.duration_s >= 1.9
    assert "the first 7.6 s of the picture are left out" in result.warning


@pytest.mark.parametrize(
    ("name", "options", "filler"),
    [
        ("a.mp4", "-movflags +faststart", b""),
        row("preallocated.mp4", "-movflags +faststart", b"\0"),
        row("a.mkv", "", b""),
        row("a.avi", "", b""),
        row("late.mkv", "-output_ts_offset 100", b""),
    ],
)
def test_a_file_that_is_cut_off_is_still_told(make, tmp_path, name, options, filler):
    original = make(name, f"-f lavfi -i testsrc2=s=64x36:r=10:d=8 {H264} {options}")
    error = failure(
        encoder(tmp_path, original[: len(original) // 2] + filler * (len(original) - len(original) // 2))
    )
    assert error.code == "incomplete"
    assert "of 8.0 s" in str(error)


NO_SOUND = f"{PICTURE} {TONES} -map 0 -map 1 -bsf:a noise=drop=1"


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("empty-sound-track.mkv", ""),
        row("a.ts", f"{NO_SOUND} {H264} -c:a aac"),
        row("a.avi", f"{NO_SOUND} -c:a pcm_s16le"),
    ],
)
def test_an_empty_sound_track_is_left_out(make, encode, name, arguments):
    result = encode(make(name, arguments))
    assert (len(result.pictures), result.sounds) == (1, [])
    assert result.warning == "the sound is left out, because its track is empty"


SECOND = "-disposition:a:0 0 -disposition:a:1 default"


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("name", "options", "tag", "track"),
    [
        ("default.mkv", f"-c:a aac {SECOND}", None, 2),
        row("default.mp4", SECOND, None, 2),
        row("equals.ts", "", None, 1),
        row("empty.mkv", "-c:a aac -bsf:a:0 noise=drop=1", None, 2),
        ("unknown.mov", "-c:a:0 pcm_mulaw", (b"ulaw", b"zzzz"), 2),
        row("unknown.mkv", "-c:a:0 mp2 -c:a:1 aac", (b"A_MPEG/L2", b"A_NOBODYS"), 2),
        row("no-decoder.mp4", "-c:a:0 ac3 -ar 48000", (b"ac-3", b"mhm1"), 2),
    ],
)
def test_the_sound_that_should_play_is_taken(make, encode, out, name, options, tag, track):
    original = make(name, f"{PICTURE} {TONES} -map 0 -map 1 -map 2 {H264} {options}")
    result = encode(original.replace(*tag) if tag else original)
    assert pitch(out / "a0.mp4") == pytest.approx((300, 1200)[track - 1], abs=5)
    assert result.warning.startswith(f"only sound track {track} of 2 is used")


@heavy
@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("default.mkv", "-disposition:v:0 0 -disposition:v:1 default"),
        ("unknown.mov", "-c:v:0 qtrle -pix_fmt:v:0 rgb24"),
        ("empty.mkv", "-bsf:v:0 noise=drop=1"),
    ],
)
def test_the_picture_that_should_play_is_taken(make, encode, name, options):
    original = make(name, f"{PICTURE} -f lavfi -i testsrc2=s=32x48:r=10:d=2 -map 0 -map 1 {H264} {options}")
    result = encode(original.replace(b"rle ", b"zzzz"))
    assert [(p.width, p.height) for p in result.pictures] == [(32, 48)]
    assert result.warning.startswith("only picture track 2 of 2 is used")


@heavy
def test_a_picture_that_cannot_be_decoded_is_refused(make, tmp_path):
    original = make("a.mov", f"{PICTURE} {TONES} -c:v qtrle").replace(b"rle ", b"zzzz")
    assert str(failure(encoder(tmp_path, original))).startswith("the picture cannot be read")


@heavy
def test_subtitles_are_named_as_left_out(make, encode, tmp_path):
    (tmp_path / "a.srt").write_text("1\n00:00:00,000 --> 00:00:09,000\nHello\n")
    result = encode(make("a.mkv", f"{PICTURE} -i {tmp_path}/a.srt {H264}"))
    assert (result.duration_s, result.warning) == (2, "the subtitles are left out")


@pytest.mark.heavy
@pytest.mark.parametrize(("name", "late_s"), [("a.mp4", 0.4), row("a.mkv", 0.2), row("a.mov", 0.1)])
def test_a_picture_that_begins_late_stays_in_step_in_all_qualities(make, encode, out, name, late_s):
    flash = f"color=black:s=640x480:r=10:d=1.5,drawbox=c=white:t=fill:enable='gte(t,{0.95 - late_s})'"
    inputs = f"-itsoffset {late_s} -f lavfi -i {flash} -f lavfi -i sine=d=2"
    result = encode(make(name, f"{inputs} {H264} -fps_mode passthrough -c:a aac"))
    first_white = [[value > 128 for value in frames(out / p.name)].index(True) for p in result.pictures]
    assert first_white == [10, 10]


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("codec", "then", "square"),
    [
        ("libx264", "s=90x160,drawbox=13:48:64:64:white:fill", 36),
        row("libx264", "s=320x90,drawbox=128:13:64:64:white:fill", 32),
        row("mpeg2video", "s=160x180,drawbox=48:58:64:64:white:fill", 32),
    ],
)
def test_a_square_stays_a_square_when_the_shape_changes(make, encode, out, codec, then, square):
    parts = [
        make("a.ts", f"-f lavfi -i color=black:r=25:d=1:{shape} -c:v {codec} -bf 0 -output_ts_offset {at}")
        for at, shape in enumerate(("s=160x90", then))
    ]
    (picture,) = encode(b"".join(parts)).pictures
    last = frames(out / "v0.mp4", "null")[-160 * 90 :]
    white = [divmod(at, 160) for at, value in enumerate(last) if value > 128]
    assert (picture.width, picture.height) == (160, 90)
    assert [len(set(axis)) for axis in zip(*white, strict=True)] == pytest.approx([square, square], abs=2)


@pytest.mark.heavy
def test_colours_that_only_the_container_describes_are_kept(make, encode, out):
    encode(make("full-range.webm", ""))
    data = frames(out / "v0.mp4", "format=yuv444p,trim=end_frame=1", "rgb24")
    pixels = list(zip(data[::3], data[1::3], data[2::3], strict=True))
    for wanted in (GREEN, (32, 32, 32)):
        assert sum(max(abs(a - b) for a, b in zip(p, wanted, strict=True)) <= 4 for p in pixels) > 500


@heavy
@pytest.mark.parametrize(
    ("name", "matrix", "options"),
    [
        (
            "a.webm",
            "bt709:out_range=pc",
            "-c:v libvpx-vp9 -pix_fmt yuv420p -color_range pc -colorspace bt709",
        ),
        ("a.mkv", "bt709:out_range=tv", "-c:v libvpx -pix_fmt yuv420p -color_range tv -colorspace bt709"),
        ("a.avi", "bt601", "-c:v mjpeg -pix_fmt yuvj420p"),
        ("a.mov", "bt601", "-c:v qtrle -pix_fmt rgb24"),
    ],
)
def test_colours_are_kept_with_other_codecs(make, encode, out, name, matrix, options):
    source = "-f lavfi -i color=0x1fa03f:s=64x36:r=10:d=1,format=rgb24"
    encode(make(name, f"{source} -vf scale=out_color_matrix={matrix} {options}"))
    assert colour(out / "v0.mp4") == pytest.approx(GREEN, abs=4)


@heavy
@pytest.mark.parametrize(
    ("name", "matrix", "options"),
    [
        ("a.mov", "bt601", "-c:v png -pix_fmt rgba"),
        ("deep.mov", "bt601", "-c:v png -pix_fmt rgba64be"),
        ("animation.mov", "bt601", "-c:v qtrle -pix_fmt argb"),
        ("prores.mov", "bt709,setparams=colorspace=bt709", "-c:v prores_ks -pix_fmt yuva444p10le"),
        ("a.mkv", "bt601", "-c:v ffv1 -pix_fmt yuva420p"),
        ("full.mkv", "bt709:out_range=pc", "-c:v ffv1 -pix_fmt yuva420p -color_range pc -colorspace bt709"),
    ],
)
def test_a_transparent_picture_is_shown_on_black(make, encode, out, name, matrix, options):
    """All of it is green. Its thirds are opaque, half transparent and transparent."""
    source = "-f lavfi -i color=0x1fa03f:s=96x36:r=10:d=1,format=rgba"
    thirds = "geq=r=31:g=160:b=63:a=255-127.5*floor(X/32)"
    encode(make(name, f"{source} -vf {thirds},scale=out_color_matrix={matrix} {options}"))
    for x, share in ((16, 1), (48, 0.5), (80, 0)):
        shown = frames(out / "v0.mp4", f"format=yuv444p,crop=2:2:{x}:8", "rgb24")[:3]
        assert list(shown) == pytest.approx([share * each for each in GREEN], abs=4)


@heavy
@pytest.mark.parametrize(
    ("name", "codec"),
    [("a.avi", "rawvideo"), ("a.avi", "huffyuv"), ("a.mov", "rawvideo -pix_fmt argb"), ("a.mkv", "ffv1")],
)
def test_an_unused_fourth_byte_is_no_transparency(make, encode, out, name, codec):
    source = "-f lavfi -i color=0x1fa03f@0:s=64x36:r=10:d=1,format=bgra"
    encode(make(name, f"{source} -c:v {codec}"))
    assert colour(out / "v0.mp4") == pytest.approx(GREEN, abs=4)


@heavy
@pytest.mark.parametrize(
    ("name", "options", "is_copied"),
    [
        ("a.mp4", "-g 20", True),
        ("a.mkv", "-g 20 -profile:v baseline", True),
        ("open.mp4", "-x264-params open-gop=1:keyint=20:b-adapt=0", False),
        ("open.mkv", "-x264-params open-gop=1:keyint=18:b-adapt=0", False),
        ("refresh.mp4", "-x264-params intra-refresh=1:keyint=20", False),
        ("lossless.mp4", "-qp 0", False),
    ],
)
def test_only_what_every_player_can_begin_anywhere_is_copied(make, encode, out, name, options, is_copied):
    source = "-f lavfi -i testsrc2=s=64x48:r=10:d=5,pad=640:480 -f lavfi -i sine=d=5 -c:a aac"
    result = encode(make(name, f"{source} -c:v libx264 -preset superfast {options}"))
    data = (out / "v0.mp4").read_bytes()
    assert (b"subme=1" in data) is is_copied  # x264 writes its settings into the video
    assert result.pictures[0].codecs[:7] in ("avc1.42", "avc1.4d", "avc1.64")
    index = read_index(data)
    for start, size, duration_s in index.segments:
        alone = data[: index.start] + data[start : start + size]
        decoded = ffmpeg("-i - -vf scale=1:1 -fps_mode passthrough -pix_fmt gray -f rawvideo -", alone)
        assert len(decoded) == round(duration_s * 10)
