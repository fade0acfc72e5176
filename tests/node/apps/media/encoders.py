"""Create encoders and catch their failures."""

from pathlib import Path

import pytest
import trio

from node.apps.media.encoder import Encoder
from node.apps.media.probe import EncodeError
from node.apps.media.programs import find_programs
from tests.clips import script, sound_only_ffprobe


def encoder(folder: Path, original: bytes = b"", ffmpeg: str = "") -> Encoder:
    """Make an encoder for a video. `ffmpeg` is a shell script that stands in for the real program."""
    (folder / "source").write_bytes(original)
    (folder / "work").mkdir()
    if ffmpeg:
        sound_only_ffprobe(folder, 9)
    programs = find_programs(script(folder / "ffmpeg", ffmpeg) if ffmpeg else None)
    assert programs is not None
    return Encoder(programs, folder / "source", folder / "work", 3600, 10_000_000, priority="normal")


def failure(made: Encoder) -> EncodeError:
    with pytest.raises(EncodeError) as caught:
        trio.run(made.run)
    return caught.value
