"""A node sends files to outside targets: other nodes, servers that fail in many ways, and buckets."""

import re
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import msgspec
import pytest

from node.apps.files.targets.notes import Note, read_notes
from tests.api.nodes import forget_peak, lone_node, peak_mb, rss_mb
from tests.dayfly.commands import answering, dayfly
from tests.files import MIB, noise, put
from tests.processes import ROOT, Answer, NodeProcess, cluster, free_port, wait_until
from tests.relay import relay_to
from tests.releases.write_data import DATA as SAMPLES
from tests.releases.write_data import TARGET_NOTES, TARGETS
from tests.system.targets import broadcast, contents, moto, statuses  # noqa: F401 - a fixture

# ruff: noqa: F811

DATA = noise(24 * MIB + 1)
"""More than the buffers of a connection hold."""


def results(node: NodeProcess, id: str) -> list[int]:
    """Wait until a file has a result at each target, and return the statuses."""

    def now() -> list[int]:
        return [target["status"] for target in node.get(f"/v1/files/{id}?spread")["targets"]]

    wait_until(lambda: all(now()), f"{id} is sent", 240)
    return now()


@pytest.mark.heavy
def test_each_target_gets_its_own_true_result() -> None:
    """Two work although their connections break. Four fail. No secret is shown."""
    with (
        lone_node("--auth-user", "u", "--auth-password", "SECRET/") as reader,
        relay_to(reader.port) as form,
        relay_to(reader.port) as tus,
        answering(b"HTTP/1.1 200 SECRET\r\n\r\n") as liar,
        answering(b"HTTP/1.1 307 SECRET\r\nLocation: /SECRET\r\n\r\n") as moved,
    ):
        urls = [f"{form.url}/upload", f"tus+{tus.url}/v1/uploads", liar, f"tus+{moved}", "http://127.0.0.1:1"]
        urls = [url.replace("//", "//u:SECRET%2F@") for url in urls] + [f"{reader.url}/upload?SECRET"]
        form.cut_at(MIB)
        tus.cut_at(20 * MIB)
        with lone_node(*(f"--target={url}" for url in urls)) as node:
            answer = broadcast(node, DATA)
            assert statuses(answer) == [207, 200, 200, 502, 307, 502, 401], answer
            assert answer.json()["message"] == "4 of 6 failed"
            spread = node.get(f"{answer.headers['location']}?spread")
            assert spread["targets"] == node.get("/v1/node")["targets"]
            assert "SECRET" not in f"{answer} {spread} {node.log.read_text()}"
        assert {(f["name"], f["type"]) for f in reader.get("/v1/files")["files"]} == {
            ("é 1.png", "image/png")
        }
        assert contents(reader) == [DATA, DATA]
        assert tus.passed < 40 * MIB


def test_files_do_not_go_in_a_circle() -> None:
    """The node is its own target. A repeated upload is not sent again, and a reader passes nothing on."""
    with cluster() as c:
        own = f"127.0.0.1:{(port := free_port())}"
        node = c.add(
            "--http", own, f"--target=http://{own}/broadcast", f"--target=tus+http://{own}/v1/uploads"
        )
        node.port = port
        for _ in range(2):
            node.wait_ready().ask("PUT", "/v1/files/empty", b"")
            assert results(node, "empty") == [200, 200]
        assert broadcast(node, b"r", path="/upload").status == 200
        assert statuses(broadcast(node, b"a", b"b")) == [200, 200, 200]
        assert sorted(contents(node)) == [b""] * 3 + [b"a"] * 3 + [b"b"] * 3 + [b"r"]
        assert node.ask("POST", "/broadcast", b"no form").json()["status"] == 400


@pytest.mark.heavy
def test_a_target_that_hangs_stalls_nobody() -> None:
    """The other target gets its files. Two broadcasts end after one timeout, and the node can stop."""
    with socket.create_server(("127.0.0.1", 0)) as deaf, lone_node() as reader, ThreadPoolExecutor() as pool:
        urls = f"http://127.0.0.1:{deaf.getsockname()[1]}", f"{reader.url}/upload"
        with lone_node(*(f"--target={url}" for url in urls)) as node:
            waiting = [pool.submit(broadcast, node, DATA) for _ in range(2)]
            wait_until(lambda: reader.records == 2, "the reader has both files")
            assert not all(each.done() for each in waiting)
            assert [statuses(each.result()) for each in waiting] == [[207, 504, 200]] * 2
            node.signal(signal.SIGTERM)
            assert node.process is not None
            assert node.process.wait(60) == 0
            assert "stopping before a target has all files" in node.log.read_text()


@pytest.mark.heavy
def test_a_target_that_was_down_gets_a_large_folder_after_a_kill(tmp_path: Path) -> None:
    (site := tmp_path / "site").mkdir()
    for number in range(1_100):
        (site / str(number)).write_text(str(number))
    url = f"http://127.0.0.1:{(port := free_port())}/upload"
    with lone_node("--data-dir", str(tmp_path / "data"), "--target", url) as node:
        assert dayfly("send", str(site), "--node", node.url).code == 0
        assert node.process is not None
        node.process.kill()
        node.process.wait()
        with cluster() as c:
            reader = c.add("--http", f"127.0.0.1:{port}", multicast=False)
            reader.port = port
            reader.wait_ready()
            node.start().wait_ready()
            wait_until(lambda: reader.records == 1_100, "the target has every file", 240)


def test_the_first_format_of_the_notes_opens_despite_a_torn_line(tmp_path: Path) -> None:
    (path := tmp_path / "targets.jsonl").write_bytes((SAMPLES / "targets-v1.jsonl").read_bytes() + b'{"tar')
    assert read_notes(path) == (TARGETS, [Note(**note) for note in TARGET_NOTES])


@pytest.mark.heavy
def test_the_compose_file_has_a_broadcaster_and_two_readers(tmp_path: Path) -> None:
    """Three processes get its variables, with other addresses. At first, the readers are not there."""
    text = (ROOT / "scripts" / "deploy" / "broadcaster.compose.yaml").read_text()
    port = free_port(count=3)
    text = re.sub(r"700(\d)", lambda m: str(port + int(m[1])), re.sub(r"reader\d:7", "localhost:7", text))
    services: dict[str, Any] = msgspec.yaml.decode(text)["services"]
    with cluster() as c:
        for number, service in enumerate(services.values()):
            variables = [f"{name}={value}" for name, value in service["environment"].items()]
            c.nodes.append(NodeProcess([], port + number, ("env", f"TMPDIR={tmp_path}", *variables)))
        node, *readers = c.nodes
        failed = broadcast(node.start().wait_ready(), b"early")
        assert statuses(failed) == [502, 502, 502]
        for reader in readers:
            reader.start().wait_ready()
        assert node.ask("PUT", failed.headers["location"], b"early").status == 200
        assert statuses(broadcast(node, b"late")) == [200, 200, 200]
        assert [contents(reader) for reader in readers] == [[b"early", b"late"]] * 2


@pytest.mark.heavy
def test_buckets_get_whole_files_or_nothing(moto: NodeProcess) -> None:
    """Google's API for uploads is that of S3. A file that is retracted on its way leaves no parts."""

    def stored(key: str) -> Answer:
        return moto.ask("GET", f"/bucket{key}", authorization="Bearer any")

    urls = [f"{url}?endpoint={moto.url}" for url in ("s3://bucket/s3", "gs://bucket/gs/", "s3://missing")]
    with lone_node(*(f"--target={url}" for url in urls)) as node:
        for id, key, data in (("a.png", "a.png", DATA), ("b/../c", "b/_../c/a.png", b"")):
            put(node, f"{id}?name=a.png", data)
            assert results(node, id) == [200, 200, 404], node.log.read_text()
            for found in (stored(f"/s3/{key}"), stored(f"/gs/{key}")):
                assert found.body == data
                assert found.headers["content-type"] == "image/png"
        assert node.get("/v1/node")["targets"][2]["message"] == "the bucket answered 404 NoSuchBucket"
    with relay_to(moto.port) as relay, lone_node(f"--target=s3://bucket?endpoint={relay.url}") as node:
        forget_peak(node)
        idle_mb = rss_mb(node)
        relay.cut_at(130 * MIB, lambda: node.ask("DELETE", "/v1/files/regret"))
        put(node, "regret", DATA * 10)
        wait_until(lambda: node.get("/v1/node")["targets"][0]["status"] == 410, "the upload ends", 240)
        print(f"the node needed {peak_mb(node) - idle_mb:.0f} MB more memory")
        assert peak_mb(node) - idle_mb < 120
    assert stored("/regret").status == 404
    assert b"<Upload>" not in stored("?uploads").body


@pytest.mark.heavy
def test_a_tus_target_gets_a_file_through_many_breaks() -> None:
    """Only attempts without progress count."""
    with lone_node() as target, relay_to(target.port) as relay:

        def cut_again() -> None:
            relay.cut_at(relay.passed + 2 * MIB, cut_again)

        cut_again()
        with lone_node("--target", f"tus+{relay.url}/v1/uploads") as node:
            put(node, "file", noise(11 * MIB))
            wait_until(lambda: target.records == 1, "the target has the file")
        assert relay.cuts > 3
