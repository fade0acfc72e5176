"""Which files count as videos."""

import io

import pytest

from dayfly.client.client import Client
from dayfly.client.local_file import read_file
from dayfly.client.transfer import FileTransfer
from node.apps.media.job_index import is_video
from node.inputs.media_types import type_by_content, type_by_name
from validator.manifest import Manifest

OCTETS = "application/octet-stream"
PACKET = b"G\x40\0\x10".ljust(188, b"\xff")
SCRIPT = "export const greeting = 'Grüße'\n"


def manifest(name, type):
    return Manifest(name, 1, type, "0" * 64)


@pytest.mark.parametrize(
    ("name", "told", "head", "type"),
    [
        ("tv.ts", None, PACKET * 9, "video/mp2t"),
        ("cut.TS", "text/vnd.qt.linguist", (PACKET * 9)[50:], "video/mp2t"),
        ("00001.MTS", "model/vnd.mts", (bytes(4) + PACKET) * 9, "video/mp2t"),
        ("tuner.trp", OCTETS, (PACKET + bytes(16)) * 9, "video/mp2t"),
        ("MOV001.MOD", "audio/x-mod", b"\0\0\1\xba", "video/mpeg"),
        ("VTS_01_1.VOB", None, b"", "video/mpeg"),
        ("a.asf", "application/vnd.ms-asf", b"", "video/x-ms-asf"),
        ("a.f4v", None, b"", "video/mp4"),
        ("a.3g2", "audio/3gpp2", b"", "video/3gpp2"),
        ("a.ogm", None, b"", "video/ogg"),
        ("a.wav", None, b"", "audio/wav"),
        ("vite.config.mts", OCTETS, SCRIPT.encode(), "text/plain"),
        ("app.ts", "video/mp2t", SCRIPT.encode("utf-16"), "text/plain"),
        ("empty.mts", OCTETS, b"", "text/plain"),
        ("de.ts", "text/vnd.trolltech.linguist", b"<?xml", "text/vnd.trolltech.linguist"),
        ("genome.ts", OCTETS, b"G" * 2000, OCTETS),
        ("go.mod", OCTETS, b"module a", OCTETS),
        ("chosen.ts", "application/x-mine", PACKET * 9, "application/x-mine"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_the_first_bytes_correct_a_guess(name, told, head, type):
    assert type_by_content(name, told or type_by_name(name), head) == type
    assert is_video(manifest(name, type)) is type.startswith("video/")


def test_the_client_finds_the_type_itself_because_it_may_sign_it():
    transfer = FileTransfer(Client("http://127.0.0.1:8080").addresses, 1, None)  # it sends no request
    with read_file(io.BytesIO(PACKET * 9), "tv.ts", None, transfer) as file:
        assert file.manifest.type == "video/mp2t"


def test_a_stored_file_stays_what_it_was_for_released_nodes():
    assert is_video(manifest("00001.mts", OCTETS))
    assert not is_video(manifest("tv.ts", OCTETS))
