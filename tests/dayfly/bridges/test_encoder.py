"""`dayfly encoder` and its example, between a real RabbitMQ, a real node, and a server that imitates S3."""

import json
import re
import subprocess
import sys
from contextlib import ExitStack
from urllib.parse import quote

import pika
import pytest

from dayfly.bridges.encoder.pace import RETURNS_MAX
from tests.api.nodes import lone_node
from tests.clips import Kind, clip, make, needs_ffmpeg, numbered
from tests.dayfly.commands import COMMAND
from tests.files import MIB, noise, put
from tests.processes import ROOT, wait_until
from tests.programs import running
from tests.rabbit import needs_rabbit, rabbit
from tests.system.targets import moto  # noqa: F401
from tests.videos import Gate, job_events, sleeper

pytestmark = [*needs_rabbit, needs_ffmpeg]

TAKING = "taking jobs"
KEYS = {"AWS_ACCESS_KEY_ID": "SECRET", "AWS_SECRET_ACCESS_KEY": "SECRET"}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with rabbit(tmp_path_factory.mktemp("rabbit")) as started:
        yield started


@pytest.fixture
def broker(server):
    server.clear()
    return server


def message(path, resource_id="r"):
    return {"resource_id": resource_id, "file_path": path}


def encoder(broker, node, *options):
    return running(*COMMAND, "encoder", broker.url, "--node", node.url, *options, **KEYS)


def ask(s3, method, path, body=None):
    answer = s3.ask(method, quote(path), body, authorization="Bearer any", content_type="video/mp4")
    assert answer.status == 200, answer
    return answer.body


def test_the_example_answers_in_the_old_shapes_for_the_newest_version(broker, tmp_path):
    example = ROOT / "docs/examples/amqp_jobs.py"
    url = f"amqp://guest:guest@127.0.0.1:{broker.port}/%2f?heartbeat=30"
    variables = {
        "PYTHONPATH": str(ROOT),
        "inputBucketName": "s3://ignored?endpoint=http://127.0.0.1:1",
        **KEYS,
    }
    with (
        lone_node(*Gate(tmp_path).options) as node,
        running(sys.executable, example, url, node.url, **variables) as script,
    ):
        put(node, "a/film.mp4?encode=no&version=1", b"the first version is no video")
        put(node, "a/film.mp4?encode=no&version=1", clip("plain.mp4"))
        put(node, "text.mp4?encode=no", b"hello")
        script.wait_for(TAKING)
        broker.send(good := message("a/film.mp4") | {"more": [1]})
        (result,) = broker.results()
        folder = f"{result['output_bucket_path']}/{result['video'].pop('encoded_video_folder')}"
        assert (result["status"], result["video"], result["error"]) == ("COMPLETED", good, "")
        assert node.ask("GET", f"{folder.removeprefix(node.url)}/manifest.mpd").status == 200
        for bad, words in (
            (message("text.mp4"), "not a video"),
            (message("nothing.mp4"), "no file has"),
            (message("../x"), "cannot be a path"),
            ({"resource_id": "r"}, "file_path"),
        ):
            broker.send(bad)
            (failure,) = broker.results()
            assert failure["message"] == json.loads(broker.take("videos-failed")[0]) == bad
            assert words in failure["error"]
        assert "messages wait" not in script.log.read_text()


def test_no_message_is_lost_with_the_command_or_a_queue_that_was_made_by_hand(broker, tmp_path):
    with broker.channel() as channel:
        channel.exchange_declare("dlx", "fanout")
        for queue in ("videos", "videos-result", "videos-failed"):
            channel.queue_declare(queue, durable=True, arguments={"x-max-length": 100})
    gate = Gate(tmp_path)
    gate.hold.touch()
    with lone_node(*gate.options) as node:
        put(node, "a.mp4?encode=no", clip("plain.mp4"))
        put(node, "b.mp4?encode=no", numbered(clip("plain.mp4"), 2))
        broker.send(message("a.mp4"))
        with encoder(broker, node):
            gate.wait_running(1)
        with encoder(broker, node) as command:
            broker.send(message("b.mp4"))
            wait_until(lambda: node.get("/v1/videos/b.mp4")["state"] == "waiting", "the job is posted")
            node.ask("DELETE", f"/v1/jobs/{node.get('/v1/videos/b.mp4')['key']}")
            assert broker.results() == [{"message": message("b.mp4"), "error": "the job was cancelled"}]
            assert broker.count("videos-failed") == 1
            with broker.channel() as channel:
                channel.queue_unbind("videos-result", "amq.direct", "jobs")
            gate.hold.unlink()
            assert broker.results()[0]["status"] == "COMPLETED"
            command.wait_for("has reached no queue")
        assert job_events(node).count("encoding a video") == 1


def test_a_full_result_queue_costs_no_delivery_and_repeats_no_dead_letter(broker):
    broker.declare({"videos-result": {"x-max-length": 1, "x-overflow": "reject-publish"}})
    broker.send(b"1", b"2", b"3")
    with lone_node("--encoders=0") as node, encoder(broker, node) as command:
        command.wait_for("may be full")
        assert {result["message"] for result in broker.results(3)} == {1, 2, 3}
        assert (broker.count("videos-failed"), command.log.read_text().count(TAKING)) == (3, 1)


QUORUM = {"x-queue-type": "quorum"}
SINGLE = {"x-single-active-consumer": True}


@pytest.mark.parametrize(
    ("queue", "commands", "left"),
    [
        ({"auto_delete": True}, 1, 3),
        ({"arguments": QUORUM}, 1, 3),
        ({"arguments": SINGLE}, 2, 3),
        ({"arguments": QUORUM | SINGLE}, 1, 0),
    ],
)
def test_a_backlog_stays_in_the_queue_while_two_messages_wait(broker, tmp_path, queue, commands, left):
    with broker.channel() as channel:
        channel.queue_declare("videos", durable=True, **queue)
    gate, sound = Gate(tmp_path), make("sound.mp4", Kind("-vn", seconds=1))
    gate.hold.touch()
    with lone_node(*gate.options) as node, ExitStack() as stack:
        put(node, "0.mp4", numbered(sound, 0))
        gate.wait_running(1)
        for number in range(1, 6):
            put(node, f"{number}.mp4?encode=no", numbered(sound, number))
        for _ in range(commands):
            stack.enter_context(encoder(broker, node)).wait_for(TAKING)
        broker.send(*(message(f"{number}.mp4") for number in range(6)))
        wait_until(lambda: len(node.get("/v1/jobs?state=cancelled")["jobs"]) <= left, "the jobs are posted")
        assert broker.count("videos") == left
        gate.hold.unlink()
        assert len({result["video"]["file_path"] for result in broker.results(6)}) == 6


def test_fifteen_messages_that_wait_for_room_hold_up_no_other(broker, moto, tmp_path):  # noqa: F811
    for number in range(16):
        ask(moto, "PUT", f"/bucket/{number}.mp4", bytes(600_000 if number < 15 else 1000))
    with (
        lone_node(*sleeper(tmp_path, 0), "--files-max=1MiB") as node,
        encoder(broker, node, f"--input-bucket=s3://bucket?endpoint={moto.url}") as command,
    ):
        put(node, "ballast", bytes(MIB // 2))
        command.wait_for(TAKING)
        broker.send(*(message(f"{number}.mp4") for number in range(16)))
        assert broker.results()[0]["video"]["file_path"] == "15.mp4"


@pytest.mark.parametrize("kind", ["stream", "classic"])
def test_a_message_from_a_stream_holds_up_no_other(broker, tmp_path, kind):
    broker.declare({"videos": {"x-queue-type": kind}})
    # A message keeps this header when it is moved from a stream to another queue.
    properties = pika.BasicProperties(headers={"x-stream-offset": 7} if kind == "classic" else None)
    gate = Gate(tmp_path)
    gate.hold.touch()
    with lone_node(*gate.options) as node, encoder(broker, node) as command:
        put(node, "a.mp4", make("sound.mp4", Kind("-vn", seconds=1)))
        gate.wait_running(1)
        command.wait_for(TAKING)
        # A stream gives a consumer only the messages after its start.
        wait_until(lambda: "1" in broker.control("list_channels", "consumer_count").split(), "it consumes")
        with broker.channel() as channel:
            channel.basic_publish("", "videos", json.dumps(message("a.mp4")), properties)
        broker.send(*range(20))
        assert sorted(result["message"] for result in broker.results(20)) == [*range(20)]
        gate.hold.unlink()
        assert broker.results()[0]["status"] == "COMPLETED"


def send_and_return(broker, body, returns, properties=None):
    """Put a message into the empty queue, and let consumers lose it."""
    with broker.channel() as channel:
        channel.basic_publish("", "videos", body, properties)
    for _ in range(returns):
        with broker.channel() as channel:
            next(channel.consume("videos"))


def test_a_message_that_has_often_returned_is_renewed(broker, moto):  # noqa: F811
    broker.declare({"videos": {"x-queue-type": "quorum", "x-delivery-limit": RETURNS_MAX}})
    body = json.dumps(message("a.mp4")).encode()
    kept = {"content_type": "text/json", "priority": 5, "delivery_mode": 2}
    send_and_return(
        broker, body, RETURNS_MAX, pika.BasicProperties(**kept, user_id="guest", headers={"a": 1})
    )
    empty = f"--input-bucket=s3://bucket?endpoint={moto.url}"
    with lone_node("--encoders=0") as node, encoder(broker, node, empty) as command:
        command.wait_for("a.mp4 waits: s3://bucket: there is no object at all")
        command.wait_for("raise the broker's consumer_timeout")
    with broker.channel() as channel:
        _, properties, copy = next(channel.consume("videos", inactivity_timeout=60))
    assert (copy, properties.user_id, properties.headers["x-delivery-count"]) == (body, None, 1)
    assert "a" not in properties.headers
    assert {name: getattr(properties, name) for name in kept} == kept


def test_a_user_who_may_only_consume_and_publish_results_gets_its_work_done(broker):
    broker.declare({"videos": {"x-queue-type": "quorum", "x-delivery-limit": 20}})
    broker.control("add_user", "anna", "secret")
    broker.control("set_permissions", "anna", "^$", r"^(amq\.direct|dlx)$", "^videos$")
    send_and_return(broker, b"1", RETURNS_MAX)
    words = "encoder", f"amqp://anna@127.0.0.1:{broker.port}//", "--node=127.0.0.1:1"
    with running(*COMMAND, *words, DAYFLY_BROKER_PASSWORD="secret") as command:
        assert broker.results()[0]["message"] == 1
        broker.send(b"2")
        assert broker.results()[0]["message"] == 2
        printed = command.log.read_text()
    assert (printed.count("the delivery limit of the queue videos still applies"), printed.count(TAKING)) == (
        1,
        1,
    )


def test_a_backlog_that_is_larger_than_the_room_drains(broker, moto, tmp_path):  # noqa: F811
    for number in range(3):
        ask(moto, "PUT", f"/bucket/{number}.mp4", bytes([number]) * 100_000)
    ask(moto, "PUT", "/bucket/a//b", b"obstore cannot list this name")
    buckets = [f"--{side}-bucket=s3://bucket?endpoint={moto.url}" for side in ("input", "output")]
    # A waiting message reserves its size for a moment when it asks for room. A result must fit beside that.
    with (
        lone_node(*sleeper(tmp_path, 0), "--files-max=250000") as node,
        encoder(broker, node, *buckets, "--retract-finished") as command,
    ):
        command.wait_for(TAKING)
        broker.send(*(message(f"{number}.mp4") for number in range(4)))
        errors = sorted(result["error"] for result in broker.results(4))
        assert errors == ["", "", "", "there is no object s3://bucket/3.mp4"]
        wait_until(lambda: node.get("/v1/files")["files"] == [], "the last video is retracted")


def test_a_video_whose_result_does_not_fit_holds_up_no_other(broker, moto):  # noqa: F811
    film, sound = clip("plain.mp4"), make("sound.mp4", Kind("-vn", seconds=1))
    ask(moto, "PUT", "/bucket/large.mp4", film)
    ask(moto, "PUT", "/bucket/small.mp4", sound)
    with (
        lone_node("--files-max=1MiB") as node,
        encoder(broker, node, f"--input-bucket=s3://bucket?endpoint={moto.url}") as command,
    ):
        put(node, "ballast", bytes(MIB - len(film) - 5 * len(sound)))
        command.wait_for(TAKING)
        broker.send(message("large.mp4"))
        command.wait_for("large.mp4 waits: cannot store the result")
        broker.send(message("small.mp4"))
        wait_until(lambda: "small.mp4" in command.log.read_text(), "the command has looked for room")
        assert "small.mp4: sending" in command.log.read_text()
        assert broker.results()[0]["video"]["file_path"] == "small.mp4"


def test_from_a_bucket_to_a_bucket(broker, moto, tmp_path):  # noqa: F811
    name, padding = "my trip/é 1", noise(9 * MIB)  # The object has two ranges.
    film = clip("plain.mp4") + (len(padding) + 8).to_bytes(4) + b"free" + padding
    buckets = (
        f"--input-bucket=s3://raw?endpoint={moto.url}",
        f"--output-bucket=s3://bucket/d?endpoint={moto.url}",
    )
    gate = Gate(tmp_path)
    with lone_node(*gate.options, "--files-max=40MiB") as node, encoder(broker, node, *buckets) as command:
        command.wait_for(TAKING)
        broker.send(message(name, "1"), message(name, "2"))
        command.wait_for("s3://raw: the bucket answered 404 NoSuchBucket")
        assert broker.count("videos-result") == 0

        command.process.kill()  # It must not see the new bucket before its object.
        ask(moto, "PUT", "/raw")
        for key, data in ((name, film), ("text.mp4", b"hello"), ("large.mp4", bytes(41 * MIB))):
            ask(moto, "PUT", f"/raw/{key}", data)
        gate.hold.touch()
        with encoder(broker, node, *buckets) as command:
            command.wait_for("--retract-finished")
            gate.wait_running(1)
            (sent,) = node.get("/v1/files")["files"]
            assert node.ask("DELETE", f"/v1/files/{quote(sent['id'])}").status == 200
            gate.hold.unlink()
            first, second = broker.results(2)
            assert {first["video"]["resource_id"], second["video"]["resource_id"]} == {"1", "2"}
            assert first["output_bucket_path"] == "s3://bucket/d"

            ask(moto, "PUT", f"/raw/{name}", clip("silent.mp4"))
            broker.send(message(name))
            (changed,) = broker.results()

            reasons = {
                json.dumps(message("none.mp4")).encode(): "there is no object s3://raw/none.mp4",
                json.dumps(message("text.mp4")).encode(): "not a video",
                json.dumps(message("large.mp4")).encode(): "--files-max",
                json.dumps(message("a/../text.mp4")).encode(): "cannot have . or ..",
                b'{"file_path": \xff': "not JSON",
                b"[" * 5000: "not JSON",
            }
            for body, reason in reasons.items():
                broker.send(body)
                assert reason in broker.results()[0]["error"]
                assert broker.take("videos-failed") == [body]

    for result, codecs in ((first, {"h264", "aac"}), (changed, {"h264"})):
        folder = f"/bucket/d/{result['video']['encoded_video_folder']}/"
        written = re.findall(f'"PUT {folder}(\\S+) ', moto.log.read_text())
        assert written[-1] == "manifest.mpd"
        (copy := tmp_path / result["id"]).mkdir()
        for each in written:
            (copy / each).write_bytes(ask(moto, "GET", folder + each))
        for manifest in ("manifest.mpd", "master.m3u8"):
            probe = ["ffprobe", "-v", "error", "-show_entries", "stream=codec_name", "-of", "csv=p=0"]
            found = subprocess.run([*probe, copy / manifest], capture_output=True, text=True, check=True)
            assert set(found.stdout.split()) == codecs


def test_a_message_waits_for_room_for_the_original_and_for_the_result(broker, moto):  # noqa: F811
    film = clip("plain.mp4")
    ask(moto, "PUT", "/bucket/a.mp4", film)
    impatient = "from dayfly.bridges.encoder import job; job.NO_ROOM_PAUSE_S = 0\n"
    impatient += "from dayfly.cli.main import main; main()"
    words = "encoder", broker.url, f"--input-bucket=s3://bucket?endpoint={moto.url}"
    with (
        lone_node("--files-max=1MiB") as node,
        running(sys.executable, "-c", impatient, *words, "--node", node.url, **KEYS) as command,
    ):
        put(node, "large", bytes(MIB - len(film) - 100))
        put(node, "small", bytes(1000))
        command.wait_for(TAKING)
        broker.send(message("a.mp4"))
        command.wait_for("a.mp4 waits: refused (no-room)")
        node.ask("DELETE", "/v1/files/small")
        command.wait_for("a.mp4 waits: cannot store the result")
        node.ask("DELETE", "/v1/files/large")
        assert broker.results()[0]["status"] == "COMPLETED"
        assert broker.count("videos-failed") == 0


def test_originals_leave_room_for_the_results(broker, moto, tmp_path):  # noqa: F811
    gate = Gate(tmp_path)
    gate.hold.touch()
    for number in range(4):  # All four would fit, but then no result.
        ask(moto, "PUT", f"/bucket/{number}.mp4", numbered(clip("plain.mp4"), number))
    with (
        lone_node(*gate.options, f"--files-max={4 * len(clip('plain.mp4')) + 1000}") as node,
        encoder(broker, node, f"--input-bucket=s3://bucket?endpoint={moto.url}") as command,
    ):
        command.wait_for(TAKING)
        broker.send(*(message(f"{number}.mp4") for number in range(4)))
        wait_until(lambda: command.log.read_text().count("room is kept") >= 3, "three videos wait")
        gate.hold.unlink()
        assert broker.results()[0]["status"] == "COMPLETED"
