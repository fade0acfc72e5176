"""Guess the media type of a file from its name and first bytes. Nodes and the Python client do it alike.

The type goes into the manifest, from which nodes of every release tell whether a file is a video.
"""

import codecs
import mimetypes
import re

_MORE_TYPES = {
    ".log": "text/plain",  # unknown to Python
    ".wav": "audio/wav",  # Python says audio/vnd.wave, which browsers do not know
}

_VIDEO_TYPES = {
    ending: type
    for type, endings in {
        "video/mp4": ".m4v .f4v .mp4v .lrv",
        "video/3gpp2": ".3g2",
        "video/x-matroska": ".mkv .mk3d",
        "video/x-msvideo": ".divx",
        "video/mpeg": ".vob .vro .m2p",
        "video/mp2t": ".m2t .m2ts",
        "video/ogg": ".ogm",
        "video/x-ms-asf": ".asf",
    }.items()
    for ending in endings.split()
}

# Extensions of MPEG streams that other files have too, such as TypeScript and `go.mod`.
_SHARED_ENDINGS = (".ts", ".mts", ".mod", ".tod", ".tp", ".trp", ".rec")

# What browsers and operating systems make of all these extensions. Any other type is the sender's choice.
_GUESSED_TYPES = (
    *("application/octet-stream", "application/vnd.ms-asf", "application/x-matroska", "audio/3gpp2"),
    *("text/vnd.trolltech.linguist", "text/vnd.qt.linguist", "text/texmacs", "model/vnd.mts"),
    *("audio/x-mod", "application/xml-dtd", "video/mp2t", "video/vnd.dlna.mpeg-tts", "video/mpeg"),
)

# The first bytes of what people send from a phone or a camera, with the usual extension.
_SIGNATURES = {
    rb"\x89PNG": ("image/png", ".png"),
    rb"\xff\xd8\xff": ("image/jpeg", ".jpg"),
    rb"GIF8[79]a": ("image/gif", ".gif"),
    rb"RIFF....WEBP": ("image/webp", ".webp"),
    rb"BM....\0\0\0\0": ("image/bmp", ".bmp"),
    rb"\0...ftypavi[fs]": ("image/avif", ".avif"),
    rb"\0...ftyp(hei[cx]|mif1)": ("image/heic", ".heic"),
    rb"\0...ftypM4A": ("audio/mp4", ".m4a"),
    rb"\0...ftypqt": ("video/quicktime", ".mov"),
    rb"\0...ftyp": ("video/mp4", ".mp4"),
    rb"\x1a\x45\xdf\xa3.{,64}webm": ("video/webm", ".webm"),
    rb"\x1a\x45\xdf\xa3": ("video/x-matroska", ".mkv"),
    rb"RIFF....WAVE": ("audio/wav", ".wav"),
    rb"ID3[\x02-\x04]|\xff[\xfb\xf3\xf2]": ("audio/mpeg", ".mp3"),
    rb"OggS\0": ("audio/ogg", ".ogg"),
    rb"fLaC[\0\x80]": ("audio/flac", ".flac"),
    rb"%PDF-\d": ("application/pdf", ".pdf"),
    rb"PK\x03\x04": ("application/zip", ".zip"),
    rb"\x1f\x8b": ("application/gzip", ".gz"),
}

# What `type_by_content` needs.
HEAD_BYTES = 2048


def _ending(name: str) -> str:
    """Return the extension in lower case. `pathlib` is too slow for thousands of files."""
    stem, _, ending = name.rpartition("/")[2].rpartition(".")
    return f".{ending.lower()}" if stem and ending else ""


def type_by_name(name: str) -> str:
    suffix = _ending(name)
    known = _MORE_TYPES.get(suffix) or _VIDEO_TYPES.get(suffix)
    return known or mimetypes.types_map.get(suffix, "application/octet-stream").lower()


def type_by_signature(head: bytes) -> tuple[str, str] | None:
    """Return the type and the extension of a file that begins so."""
    return next((found for start, found in _SIGNATURES.items() if re.match(start, head, re.DOTALL)), None)


def depends_on_content(name: str) -> bool:
    """Whether `type_by_content` looks at the first bytes of a file with this name."""
    return _ending(name) in _SHARED_ENDINGS


def type_by_content(name: str, type: str, head: bytes) -> str:
    """Correct a type that was guessed from the name, if it hides a video or takes a text for one."""
    suffix = _ending(name)
    if type not in _GUESSED_TYPES:
        return type
    if suffix not in _SHARED_ENDINGS:
        video = _VIDEO_TYPES.get(suffix, type)
    elif not head.isascii() and _is_transport_stream(head):
        video = "video/mp2t"
    elif head.startswith(b"\0\0\1\xba"):  # a pack of a program stream
        video = "video/mpeg"
    else:
        is_text = b"\0" not in head or head.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
        seems_video = type.startswith("video/") or suffix == ".mts"
        return "text/plain" if is_text and seems_video else type
    return type if type.startswith("video/") else video


def _is_transport_stream(head: bytes) -> bool:
    """Look for the sync byte of five packets. Cameras and tuners add to the 188 bytes, or begin anywhere."""
    return any(head[at::size].startswith(b"GGGGG") for size in (188, 192, 204) for at in range(size))
