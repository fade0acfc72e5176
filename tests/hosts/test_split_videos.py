"""The network splits while a node encodes. Both parts finish, and afterwards only one result stays."""

from pathlib import Path

import pytest

from tests.clips import clip, ffmpeg_after, needs_ffmpeg
from tests.files import folders, put, wait_state
from tests.hosts.network import Network
from tests.hosts.nodes import host_cluster
from tests.processes import wait_until
from tests.videos import Gate, file_count, wait_video

pytestmark = [pytest.mark.heavy, needs_ffmpeg]


def test_one_result_stays_everywhere_and_nothing_of_the_other(net: Network, tmp_path: Path) -> None:
    gate, data = Gate(tmp_path / "gate"), [tmp_path / name for name in "abc"]
    gate.hold.touch()
    # Two machines seldom make the same bytes. Here, another quality setting causes that.
    other = ffmpeg_after(tmp_path, 'set -- $(echo "$@" | sed "s/-crf 23/-crf 30/")')
    with host_cluster() as cluster:
        cluster.constants["node.apps.media.jobs.CLAIM_GRACE_S"] = 8.0
        alone = cluster.add_on(net.hosts[0], "--data-dir", str(data[0]), *gate.options).wait_ready()
        put(alone, "film.mp4", clip("plain.mp4"))
        gate.wait_running(1)
        pair = [
            cluster.add_on(net.hosts[n], "--data-dir", str(data[n]), "--ffmpeg", str(other)) for n in (1, 2)
        ]
        for node in pair:
            wait_state(node.wait_ready(), "film.mp4")
        net.split([alone.host])
        winner = wait_video(pair[0], "film.mp4")["node"]
        gate.hold.unlink()
        assert wait_video(alone, "film.mp4")["node"] != winner

        def qualities() -> set[bytes]:
            return {node.ask("GET", "/v1/videos/film.mp4/v0.mp4").body for node in cluster.nodes}

        def is_clean() -> bool:
            """Return whether all hold the same four files: original, picture, sound and poster."""
            held = {tuple(folder.name.partition("-")[0] for folder in folders(each)) for each in data}
            return [*map(len, held)] == [4] and {*map(file_count, cluster.nodes)} == {4}

        assert len(qualities()) > 1
        net.heal()
        wait_until(is_clean, "only one result is left", 120)
        assert {wait_video(node, "film.mp4")["node"] for node in cluster.nodes} == {winner}
        assert len(qualities()) == 1
