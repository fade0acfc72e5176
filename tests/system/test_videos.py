"""Real nodes share the work on videos, and go on when one of them fails."""

import re
import signal
from functools import partial
from pathlib import Path

import pytest

from api.http.limits import HttpLimits
from tests.clips import clip, needs_ffmpeg
from tests.files import MIB, begin_request, folders, put, status_of, wait_state
from tests.processes import cluster, wait_until
from tests.videos import Gate, job_events, sleeper, wait_video

pytestmark = [pytest.mark.heavy, needs_ffmpeg]


def test_three_nodes_share_twenty_films_one_at_a_time(tmp_path: Path) -> None:
    with cluster(*sleeper(tmp_path, 1)) as made:
        nodes = made.start(3)
        for number in range(20):
            put(nodes[0], f"{number}.mp4", b"film %d" % number)
        assert [len(wait_video(nodes[1], f"{number}.mp4")["tries"]) for number in range(20)] == [1] * 20
        for events in map(job_events, nodes):
            assert set(events[::2]) == {"encoding a video"}
            assert set(events[1::2]) <= {"encoded a video", "stopped encoding a video"}


@pytest.mark.parametrize(("fault", "code"), [(signal.SIGKILL, "node-lost"), (signal.SIGTERM, "stopped")])
def test_another_node_finishes_and_no_encoder_is_left(tmp_path: Path, fault: int, code: str) -> None:
    """The node that fails has also accepted the upload, and the other one keeps files only on demand."""
    gate, data = Gate(tmp_path), tmp_path / "data"
    gate.hold.touch()
    with cluster() as made:
        made.constants["node.apps.media.jobs.CLAIM_GRACE_S"] = 8.0
        first = made.add(*gate.options, "--data-dir", str(data)).wait_ready()
        put(first, "film.mp4", clip("plain.mp4"))
        gate.wait_running(1)
        second = made.add("--name", "second", *Gate(tmp_path / "open").options).wait_ready()
        wait_state(second, "film.mp4")
        first.signal(fault)
        gate.wait_running(0)
        view = wait_video(second, "film.mp4")
        assert (view["node"], [each.get("code") for each in view["tries"]]) == ("second", [code, None])
        first.kill()
        wait_video(first.start().wait_ready(), "film.mp4")
        wait_until(lambda: not any("work" in f.name for f in folders(data)), "the work folder is deleted")


def test_a_player_does_not_wait_for_a_download_while_another_node_is_offered(tmp_path: Path) -> None:
    with cluster() as made:
        made.constants["dayfly.running.listeners.HttpLimits"] = partial(HttpLimits, upload_wait_s=3600.0)
        node = made.add("--downloads-max", "1", *Gate(tmp_path).options).wait_ready()
        put(node, "film.mp4", clip("plain.mp4"))
        put(node, "large", bytes(20 * MIB))
        manifest = node.ask("GET", wait_video(node, "film.mp4")["dash"]).body.decode()
        segment = "/v1/videos/film.mp4/" + re.findall(r"v0\.mp4\?result=\w+", manifest)[0]
        made.add(*Gate(tmp_path / "other").options)
        made.wait_linked()
        with begin_request(node, "GET /v1/files/large") as paused:
            assert status_of(paused) == 200
            assert node.ask("GET", segment).status == 429


def test_a_film_is_still_ready_after_a_restart_and_also_through_a_node_without_files(tmp_path: Path) -> None:
    with cluster() as made:
        node = made.add("--data-dir", str(tmp_path / "data"), *Gate(tmp_path).options).wait_ready()
        put(node, "film.mp4", clip("plain.mp4"))
        view = wait_video(node, "film.mp4")
        playlist = node.ask("GET", "/v1/videos/film.mp4/v0.m3u8").body
        node.post("when this is saved, the result is saved, too")
        node.kill()
        node.start()
        bare = made.add("--files", "off")
        made.wait_linked()
        assert wait_video(node, "film.mp4") == wait_video(bare, "film.mp4") == view
        location = bare.ask("GET", "/v1/videos/film.mp4/v0.m3u8").headers["location"]
        assert node.ask("GET", location.removeprefix(node.url)).body == playlist
        assert node.url.encode() in bare.ask("GET", f"{view['hls']}?failover=yes").body
        ours, theirs = (set(n.ask("GET", view["dash"]).body.splitlines()) for n in (node, bare))
        assert [line.startswith(b"<BaseURL") and node.url.encode() in line for line in ours ^ theirs] == [
            True
        ]
