"""Files and videos cross nodes in the middle, between real nodes that cannot reach each other."""

import json
import os
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from cluster.files.routes import SETTLE_S
from tests.clips import clip, needs_ffmpeg
from tests.dayfly.commands import Result, dayfly
from tests.files import MIB, copy_on, noise, put, wait_state
from tests.partitions import hub
from tests.processes import NodeProcess, cluster, free_port, wait_until
from tests.videos import Gate, job_events, wait_video

CLAIM_GRACE_S = 8.0


def keeping(folder: Path) -> tuple[str, ...]:
    return "--data-dir", str(folder)


def send(node: NodeProcess, folder: Path, name: str, size: int) -> Result:
    (folder / name).write_bytes(noise(size, name))
    return dayfly("send", name, cwd=folder, DAYFLY_NODE=node.url, XDG_CACHE_HOME=str(folder))


def file_warnings(node: NodeProcess) -> list[str]:
    out = dayfly("doctor", "--http", f"127.0.0.1:{node.port}", "--multicast", "off", "--json").out
    found = [json.loads(line) for line in out.splitlines()]
    assert any(each["check"] == "files" for each in found)
    return [each["found"] for each in found if each["check"] == "files" and each["level"] != "good"]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[NodeProcess]]:
    """A server with 8 MiB and no data directory, two homes that keep files, a laptop, and a node without."""
    home = tmp_path_factory.mktemp("homes")
    with cluster() as c:
        homes = {"a": keeping(home / "a"), "b": keeping(home / "b"), "laptop": (), "bare": ("--files", "off")}
        yield hub(c, ("--files-max", "8MiB"), **homes)
        assert not any("Traceback" in node.log.read_text() for node in c.nodes)


@pytest.mark.heavy
def test_more_files_cross_the_server_than_it_can_hold(nodes: list[NodeProcess]) -> None:
    server, a, b, laptop, _ = nodes
    for id in "123":
        put(a, id, noise(3 * MIB, id))
        wait_state(b, id)
        wait_state(server, id)
    assert [copy_on(server, id)["state"] for id in "123"] == ["on-demand", "complete", "complete"]
    wait_state(laptop, "3", "on-demand")
    wait_until(lambda: laptop.get("/v1/node")["files"]["no_source"] == 0, "the laptop knows the sources")
    assert laptop.ask("GET", "/v1/files/1").body == noise(3 * MIB, "1")
    assert copy_on(laptop, "2")["state"] == "on-demand"


@pytest.mark.heavy
def test_waits_count_the_far_nodes_that_keep_files(nodes: list[NodeProcess], tmp_path: Path) -> None:
    _, a, b, *_ = nodes
    reach = put(a, "waited?wait=all", noise(MIB))["reach"]
    assert (reach["ok"], reach["of"], copy_on(b, "waited")["state"]) == (4, 4, "complete")
    sent = send(a, tmp_path, "sent", 2 * MIB)
    (file,) = sent.lines
    assert (sent.code, file["reach"]["ok"], file["reach"]["of"]) == (0, 4, 4)
    assert [(n["name"], n["state"], n["chunks"], n.get("via")) for n in file["nodes"]] == [
        ("a", "complete", 2, None),
        ("server", "complete", 2, None),
        ("b", "complete", 2, "server"),
        ("bare", "off", 0, "server"),
        ("laptop", "complete", 2, "server"),
    ]


@pytest.mark.heavy
def test_a_server_without_room_is_named(nodes: list[NodeProcess], tmp_path: Path) -> None:
    _, a, b, *_ = nodes
    sent = send(a, tmp_path, "large", 9 * MIB)
    assert sent.code == 4
    assert "1 of 4 nodes have large; the way to b, laptop leads through server, which has no room" in sent.err
    assert "server is in between and has no room" in b.ask("GET", "/v1/files/large").json()["detail"]
    for node in (a, b):
        assert file_warnings(node) == [
            "server has no room for 1 of the files, so they do not reach b, laptop"
        ]
    a.ask("DELETE", "/v1/files/large?wait=all&timeout=60s")
    assert file_warnings(b) == []


@pytest.mark.heavy
def test_a_server_without_files_is_named_and_so_is_its_absence(tmp_path: Path) -> None:
    with cluster() as c:
        server, a, b = hub(c, ("--files", "off"), a=(), b=keeping(tmp_path / "b"))
        sent = send(a, tmp_path, "note", 10)
        assert sent.code == 4
        assert "1 of 2 nodes have note; the way to b leads through server, which keeps no files" in sent.err
        assert "server is in between and keeps no files" in b.ask("GET", "/v1/files/note").json()["detail"]
        for node in c.nodes:
            (warning,) = file_warnings(node)
            assert warning.startswith("server keeps no files, so none get through it")
        server.kill()
        wait_until(lambda: not a.peers, "the link has ended")
        assert a.ask("PUT", "/v1/files/alone?wait=all&timeout=0s", b"x").status == 202
        sent = dayfly("send", "--name", "alone", "--timeout", "1s", stdin=b"x", DAYFLY_NODE=a.url)
        assert sent.code == 4
        assert "this node has no link" in sent.err


@pytest.mark.heavy
def test_a_reader_waits_while_the_server_fetches_over_a_slow_uplink() -> None:
    with cluster() as c:
        on_demand = ("--files", "on-demand")  # With `auto`, they would fetch before anybody reads.
        _, a, laptop = hub(c, on_demand, a=("--file-rate", "500kB"), laptop=on_demand)
        a.ask("PUT", "/v1/files/smaller?wait=all&timeout=0s", noise(3 * MIB))  # takes the uplink for 6 s
        put(a, "slow", data := noise(4 * MIB))
        wait_state(laptop, "slow", "on-demand")
        assert laptop.ask("GET", "/v1/files/slow", range="bytes=-9").body == data[-9:]


@pytest.mark.heavy
def test_the_first_peer_of_a_node_that_joins_a_mesh_fetches_nothing(tmp_path: Path) -> None:
    with cluster() as c:
        address = f"127.0.0.1:{free_port()}"
        seed = c.add("--peer", address, "--files", "on-demand", multicast=False).wait_ready()
        first = c.add("--join", address, multicast=False)
        c.wait_linked()
        put(first, "old", noise(MIB))
        wait_state(c.add("--join", address, *keeping(tmp_path), multicast=False).wait_ready(), "old")
        time.sleep(SETTLE_S + 1)
        put(first, "new", noise(2 * MIB))
        wait_state(c.nodes[2], "new")
        wait_state(seed, "new", "on-demand")
        assert seed.get("/v1/node")["files"]["states"] == {"on-demand": 2}


@pytest.mark.heavy
@needs_ffmpeg
def test_a_long_video_is_encoded_once_by_a_home_that_can(tmp_path: Path) -> None:
    gate, unable = Gate(tmp_path), ("--encoders", "0")
    gate.hold.touch()
    with cluster() as c:
        c.constants["node.apps.media.jobs.CLAIM_GRACE_S"] = CLAIM_GRACE_S
        server, a, b, laptop = hub(c, unable, a=unable, b=gate.options, laptop=gate.options)
        put(a, "film.mp4", clip("plain.mp4"))
        wait_video(a, "film.mp4", "encoding")
        time.sleep(CLAIM_GRACE_S + 3)
        gate.wait_running(1)
        gate.hold.unlink()
        view = wait_video(a, "film.mp4")
        assert view["node"] in ("b", "laptop")
        assert len(view["tries"]) == 1
        (b if view["node"] == "b" else laptop).wait_logged("encoded a video")
        assert (job_events(b) + job_events(laptop)).count("encoded a video") == 1
        assert all(node.ask("GET", "/v1/videos/film.mp4/v0.m3u8").status == 200 for node in (a, server))


@pytest.mark.heavy
def test_send_counts_and_names_a_node_that_dies_while_it_waits(tmp_path) -> None:
    # The command can take longer to start than a frozen node stays linked. A pipe tells when it has started.
    os.mkfifo(tmp_path / "file")
    with cluster() as c, ThreadPoolExecutor() as pool:
        _, a, b = hub(c, (), a=(), b=())
        sending = pool.submit(dayfly, "send", "file", cwd=tmp_path, DAYFLY_NODE=a.url)
        with (tmp_path / "file").open("wb") as pipe:
            b.signal(signal.SIGSTOP)
            pipe.write(noise(1000))
        sent = sending.result()
        assert sent.code == 4
        assert "2 of 3" in sent.err
        assert "b is lost" in sent.err
