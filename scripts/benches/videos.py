"""Measure videos: a backlog beside plain ffmpeg, how nodes share jobs and take them over, posts beside an
encoder, and the loss of the node from which a browser plays."""

import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from scripts.benches.machine import cpu_s, usage
from scripts.benches.nodes import Client, raw_of
from scripts.benches.report import Case, Figures, Step, percentile
from tests.clips import H264, Kind, make, numbered, script
from tests.files import put, wait_state
from tests.processes import NodeProcess, cluster, wait_until
from tests.videos import job_events, sleeper, wait_video

WORK_S = 4.0
TURN_POSTS = 100

# It is not H.264, so a node encodes both qualities instead of copying the better one.
BACKLOG_FILM = Kind("-c:v mpeg4 -q:v 4", picture="1280x720:rate=30", seconds=5)

# The qualities and the encoder settings that node/apps/media/plan.py chooses for that film.
_X264 = "-c:v libx264 -preset veryfast -crf 23"
_PLAIN_OUTPUTS = (
    f"-map 0:v {_X264} -maxrate 2800k -bufsize 5600k v0.mp4 "
    f"-map 0:v -s 854x480 {_X264} -maxrate 1400k -bufsize 2800k v1.mp4 "
    "-map 0:a -c:a aac -b:a 128k -ac 2 -ar 48000 a0.mp4"
)


def video_cases(name: str, videos: int, posts: int) -> list[Case]:
    if name == "backlog":
        film = make("film.mp4", BACKLOG_FILM)
        return [
            Case("ffmpeg", partial(measure_plain_backlog, film, videos)),
            Case("dayfly", partial(measure_backlog, film, videos)),
        ]
    measures = {
        "sharing": partial(measure_sharing, videos),
        "takeover": measure_takeover,
        "posts": partial(measure_posts, posts),
        "failover": measure_failover,
    }
    return [Case(name, measures[name])]


def measure_plain_backlog(film: bytes, videos: int, step: Step) -> Figures:
    """Run ffmpeg for one video after the other. It may use all cores."""
    with TemporaryDirectory() as folder:
        Path(folder, "film.mp4").write_bytes(film)
        command = f"ffmpeg -v error -nostdin -y -i film.mp4 {_PLAIN_OUTPUTS}".split()
        began_s, before_s = time.monotonic(), usage().own_s
        for number in range(videos):
            step("encoding", number / videos)
            subprocess.run(command, cwd=folder, check=True)
        return {"all_s": time.monotonic() - began_s, "cpu_s": usage().own_s - before_s}


def measure_backlog(film: bytes, videos: int, step: Step) -> Figures:
    """Upload videos to a node with a disk, and wait until all are ready. Its programs' CPU time counts."""
    with TemporaryDirectory() as folder, cluster("--data-dir", folder) as made:
        node = made.add(multicast=False).wait_ready()
        began_s, before_s = time.monotonic(), cpu_s(node.pid, children=True)
        for number in range(videos):
            put(node, f"{number}.mp4", numbered(film, number))
        for number in range(videos):
            step("encoding", number / videos)
            wait_video(node, f"{number}.mp4")
        took_s, used_s = time.monotonic() - began_s, cpu_s(node.pid, children=True) - before_s
        if (encoded := _logged_jobs([node], videos).count("encoded a video")) != videos:
            raise AssertionError(f"the node encoded {encoded} of {videos} videos")
    return {"all_s": took_s, "cpu_s": used_s}


def _logged_jobs(nodes: list[NodeProcess], videos: int) -> list[str]:
    """Return the events of all jobs. A node logs the end of a job only after its video is ready."""

    def events() -> list[str]:
        return [event for node in nodes for event in job_events(node)]

    wait_until(lambda: events().count("encoded a video") >= videos, f"{videos} videos are logged as encoded")
    return events()


def measure_sharing(videos: int, step: Step) -> Figures:
    """Upload videos to one node, first alone and then with two others. The encoder only sleeps."""
    took_s: list[float] = []
    events: list[str] = []
    for count in (1, 3):
        with TemporaryDirectory() as folder, cluster(*sleeper(Path(folder), WORK_S)) as made:
            nodes, began_s = made.start(count), time.monotonic()
            for number in range(videos):
                put(nodes[0], f"{number}.mp4", b"film %d" % number)
            for number in range(videos):
                step(f"{count} nodes", number / videos)
                wait_video(nodes[0], f"{number}.mp4")
            took_s.append(time.monotonic() - began_s)
            events = _logged_jobs(nodes, videos)
    return {
        "one_node_s": took_s[0],
        "three_nodes_s": took_s[1],
        "three_to_one": took_s[1] / took_s[0],
        "encoded": events.count("encoded a video"),
        "lost_races": events.count("stopped encoding a video"),
    }


def measure_takeover(step: Step) -> Figures:
    """Kill the node that encodes, and wait until another one has finished."""
    with TemporaryDirectory() as folder, cluster(*sleeper(Path(folder), WORK_S)) as made:
        first, second = made.start(2)
        put(first, "film.mp4", b"film")
        wait_state(second, "film.mp4")
        first.kill()
        began_s = time.monotonic()
        step("waiting for the other node", 0.2)
        assert len(wait_video(second, "film.mp4")["tries"]) == 2
        return {"beyond_the_work_s": time.monotonic() - began_s - WORK_S}


def measure_posts(posts: int, step: Step) -> Figures:
    """Post records while the real ffmpeg encodes 720p, and while it is paused, in turns."""
    spans_ms: dict[int, list[float]] = {signal.SIGSTOP: [], signal.SIGCONT: []}
    with TemporaryDirectory() as folder, cluster() as made:
        pid = Path(folder, "pid")
        endless = script(Path(folder, "endless"), f'echo $$ >{pid}; exec ffmpeg -stream_loop -1 "$@"')
        node = made.add("--ffmpeg", str(endless)).wait_ready()
        put(node, "film.avi", make("film.avi", Kind(H264, picture="1280x720:rate=30", seconds=2)))
        wait_until(lambda: node.get("/v1/videos/film.avi").get("progress") == 1, "ffmpeg runs")
        client = Client(node.port)
        turns = posts // TURN_POSTS
        for turn in range(turns):
            step("posting", turn / turns)
            os.kill(int(pid.read_text()), order := list(spans_ms)[turn % 2])
            for number in range(TURN_POSTS):
                time.sleep(0.005)
                body = json.dumps({"raw": raw_of(f"{turn}-{number}")}).encode()
                began_s = time.monotonic()
                client.send("POST", "/v1/records", body)
                assert client.receive()[0] == 201
                spans_ms[order].append((time.monotonic() - began_s) * 1000)
        client.close()
    figures = {
        f"{name}_p{percent}_ms": percentile(spans, percent)
        for percent in (50, 99)
        for name, spans in zip(("without", "beside"), spans_ms.values(), strict=True)
    }
    return figures | {"p99_ratio": figures["beside_p99_ms"] / figures["without_p99_ms"]}


def measure_failover(step: Step) -> Figures:
    """Let the serving node fail, on hosts of their own. One tab seeks at once into video that it has not
    loaded. Another one only watches, and counts how often playback stalls."""
    from playwright.sync_api import sync_playwright

    from tests.dashboard.viewer import AUTOPLAY, LONG_FILM, Viewer
    from tests.hosts.network import Network
    from tests.hosts.nodes import host_cluster

    figures = {"stalls": 0.0}
    with closing(Network(4)) as net, host_cluster() as made:
        spare, *doomed = (made.add_on(host) for host in net.hosts)
        made.wait_linked()
        put(spare, "film.mp4", make("film.mp4", LONG_FILM))
        faults: dict[str, Callable[[], None]] = {
            "killed": doomed[0].kill,
            "frozen": lambda: doomed[1].signal(signal.SIGSTOP),
            "cut_off": lambda: net.split([doomed[2].host]),
        }
        with spare.host.space.entered(), sync_playwright() as playwright:
            options = ["--no-sandbox", "--no-proxy-server", *AUTOPLAY]
            browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=options)
            for node, (name, fault) in zip(doomed, faults.items(), strict=True):
                step(name, doomed.index(node) / 3)
                url = f"http://{node.host.address}:{node.port}{wait_video(node, 'film.mp4')['play']}"
                with browser.new_page() as one, browser.new_page() as other:
                    seeker, watcher = Viewer(one, url), Viewer(other, url)
                    watcher.wait("video.buffered.end(0) > 18")
                    assert seeker.loaded_s < 80
                    fault()
                    loaded_s, began_s = watcher.loaded_s, time.monotonic()
                    seeker.seek(80)
                    figures[f"{name}_seek_s"] = time.monotonic() - began_s
                    one.close()
                    watcher.wait(f"video.currentTime > {loaded_s} + 5")
                    figures["stalls"] += watcher.value("stalls")
            browser.close()
    return figures
