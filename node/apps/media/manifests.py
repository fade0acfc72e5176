"""DASH manifests (ISO/IEC 23009-1, section 8.3, on demand) and HLS playlists (RFC 8216).

They are never stored: any node derives them from `Encoded`. Every URL in them ends with `query`.
"""

from collections.abc import Sequence
from html import escape

from node.apps.media.job_index import Encoded, Rendition
from node.apps.media.mp4_index import Mp4Index

_HLS = ("#EXTM3U", "#EXT-X-VERSION:7", "#EXT-X-INDEPENDENT-SEGMENTS")


def dash_manifest(video: Encoded, bases: Sequence[str], query: str) -> str:
    """`bases` are alternative base URLs, between which the player fails over."""
    lines = [
        '<?xml version="1.0" encoding="UTF-8"?>',
        '<MPD xmlns="urn:mpeg:dash:schema:mpd:2011" profiles="urn:mpeg:dash:profile:isoff-on-demand:2011"'
        f' type="static" mediaPresentationDuration="PT{video.duration_s:.3f}S" minBufferTime="PT4S">',
        *(f'<BaseURL serviceLocation="{n}">{escape(base)}</BaseURL>' for n, base in enumerate(bases)),
        "<Period>",
    ]
    for kind, renditions in (("video", video.pictures), ("audio", video.sounds)):
        if renditions:
            lines.append(
                f'<AdaptationSet contentType="{kind}" mimeType="{kind}/mp4"'
                ' subsegmentAlignment="true" subsegmentStartsWithSAP="1">'
            )
            lines += [*(_representation(rendition, query) for rendition in renditions), "</AdaptationSet>"]
    return "\n".join([*lines, "</Period>", "</MPD>", ""])


def hls_master(video: Encoded, bases: Sequence[str], query: str) -> str:
    """Lists every rendition once for each of the `bases`."""
    lines = list[str](_HLS)
    sounds = video.sounds if video.pictures else []
    for number, base in enumerate(bases):
        for sound in sounds:
            group = f'TYPE=AUDIO,GROUP-ID="a{number}",NAME="Sound",DEFAULT=YES,AUTOSELECT=YES,CHANNELS="2"'
            lines.append(f'#EXT-X-MEDIA:{group},URI="{base}{sound.stem}.m3u8{query}"')
        for main in video.pictures or video.sounds:
            parts = [main, *sounds]
            facts = [
                f"BANDWIDTH={sum(part.bandwidth for part in parts)}",
                f"AVERAGE-BANDWIDTH={sum(part.average_bandwidth for part in parts)}",
                f'CODECS="{",".join(part.codecs for part in parts)}"',
            ]
            if main.width:
                facts.append(f"RESOLUTION={main.width}x{main.height}")
            if sounds:
                facts.append(f'AUDIO="a{number}"')
            lines += [f"#EXT-X-STREAM-INF:{','.join(facts)}", f"{base}{main.stem}.m3u8{query}"]
    return "\n".join([*lines, ""])


def hls_playlist(name: str, index: Mp4Index, query: str) -> str:
    """Return the media playlist of one rendition."""
    lines = [
        *_HLS,
        f"#EXT-X-TARGETDURATION:{max(1, *(int(s.duration_s + 0.5) for s in index.segments))}",
        "#EXT-X-PLAYLIST-TYPE:VOD",
        f'#EXT-X-MAP:URI="{name}{query}",BYTERANGE="{index.start}@0"',
    ]
    for start, size, duration_s in index.segments:
        lines += [f"#EXTINF:{duration_s:.5f},", f"#EXT-X-BYTERANGE:{size}@{start}", name + query]
    return "\n".join([*lines, "#EXT-X-ENDLIST", ""])


def _representation(r: Rendition, query: str) -> str:
    shape = f'width="{r.width}" height="{r.height}"' if r.width else 'audioSamplingRate="48000"'
    return (
        f'<Representation id="{r.stem}" codecs="{escape(r.codecs)}" bandwidth="{r.bandwidth}" {shape}>'
        f"<BaseURL>{r.name}{query}</BaseURL>"
        f'<SegmentBase indexRange="{r.index_start}-{r.index_stop - 1}" timescale="{r.timescale}">'
        f'<Initialization range="0-{r.index_start - 1}"/></SegmentBase></Representation>'
    )
