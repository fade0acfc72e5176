"""The jobs of `dayfly encoder` with a real node, no broker, and buckets in memory."""

import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from json import dumps
from typing import NamedTuple

import pytest

from dayfly.bridges.encoder import disk_budget, job
from dayfly.bridges.encoder.job import Encoder
from dayfly.bridges.encoder.pace import Message, Wait
from dayfly.client import Client
from node.delivery.buckets import StoredObject
from node.delivery.failure import Failure
from tests.api.nodes import lone_node
from tests.clips import needs_ffmpeg
from tests.dayfly.commands import dayfly
from tests.files import noise, put
from tests.processes import wait_until
from tests.videos import job_events, sleeper

SIZE = 100_000
ROOM_FOR_ONE = f"--files-max={2 * SIZE}"  # Beside one video with its qualities, no second one fits.


class Folder:
    """Stands in for a bucket. It refuses to write while it `is_down`."""

    name, folder = "s3://bucket", ""

    def __init__(self, *keys):
        self.objects = {key: key.encode() + noise(SIZE - len(key)) for key in keys}
        self.reads = 0
        self.is_down = False

    def find(self, key):
        return StoredObject(key, len(self.objects[key]), None, "1") if key in self.objects else None

    def is_empty(self):
        return not self.objects

    def read(self, stored):
        self.reads += 1
        yield self.objects[stored.key]

    def put(self, key, body, size_max, content_type):
        if self.is_down:
            raise Failure("the bucket is down")
        self.objects[key] = body


class Delivery(NamedTuple):
    """A message in hand. After `outcomes` has got its outcome, `confirmed` acknowledges it."""

    returned: threading.Event
    confirmed: threading.Event
    outcomes: list
    work: object
    message: Message

    def outcome(self):
        """Wait until the message's thread has ended."""
        self.work.result(60)
        return self.outcomes[0]

    def give_back(self):
        self.returned.set()
        self.confirmed.set()
        self.work.result(60)


class Command:
    """Stands in for the broker's side of the command."""

    def __init__(self, pool, client, raw, out, **options):
        self.lines, self.deliveries, self._pool = [], [], pool
        self.encoder = Encoder(client, raw, out, lambda: 0, self.lines.append, **options)

    def deliver(self, path, *, confirms=True):
        returned, confirmed, outcomes = threading.Event(), threading.Event(), []
        if confirms:
            confirmed.set()

        def answer(outcome):
            outcomes.append(outcome)
            return confirmed.wait() and not returned.is_set()

        message = Message(body(path))
        work = self._pool.submit(self.encoder.work, message, returned, answer)
        self.deliveries.append(Delivery(returned, confirmed, outcomes, work, message))
        return self.deliveries[-1]

    def wait_for(self, *texts):
        wait_until(
            lambda: any(all(text in line for text in texts) for line in self.lines), f"it says {texts}"
        )


@contextmanager
def command(node, raw, out=None, token=None, **options):
    with ThreadPoolExecutor(8) as pool:
        started = Command(pool, Client(node.url, token=token), raw, out, **options)
        try:
            yield started
        finally:
            print(*started.lines, sep="\n")
            for delivery in started.deliveries:
                delivery.give_back()


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    monkeypatch.setattr(job, "_PAUSES_S", (0.1, 0.1))
    monkeypatch.setattr(job, "_POLL_S", 1)


@pytest.fixture
def encodes(tmp_path):
    """The options for a node that encodes any file at once."""
    return sleeper(tmp_path, 0)


def body(path):
    return dumps({"file_path": path}).encode()


def names(node):
    return sorted(file["name"] for file in node.get("/v1/files")["files"])


def test_an_object_is_read_again_if_the_cluster_has_lost_its_bytes(tmp_path):
    raw = Folder("a.mp4")
    with lone_node("--encoders=0", f"--data-dir={tmp_path}") as node, command(node, raw) as running:
        running.deliver("a.mp4")
        running.wait_for("no node has taken the job")
        assert raw.reads == 1
        node.kill()
        shutil.rmtree(tmp_path / "files")
        node.start().wait_ready()
        wait_until(lambda: raw.reads > 1, "the bucket is read again")


@pytest.mark.heavy
@needs_ffmpeg
def test_a_backlog_drains_and_the_file_of_a_person_stays(encodes):
    raw = Folder("a.mp4", "b.mp4", "c.mp4")
    with lone_node(*encodes, ROOM_FOR_ONE) as node, command(node, raw, Folder(), retracts=True) as running:
        taken = running.encoder.intake.name_of(raw.find("a.mp4"))
        put(node, f"{taken}?encode=no", b"A person has sent this under the name that the command uses.")
        for delivery in [running.deliver(key) for key in raw.objects]:
            assert not delivery.outcome().is_dead
        assert [file["id"] for file in node.get("/v1/files")["files"]] == [taken]
        assert job_events(node).count("encoding a video") == 3


@pytest.mark.heavy
@needs_ffmpeg
def test_a_file_stays_until_its_last_message_is_acknowledged(encodes):
    raw = Folder("a.mp4")
    with lone_node(*encodes) as node, command(node, raw, Folder(), retracts=True) as running:
        first, second = (running.deliver("a.mp4", confirms=False) for _ in range(2))
        wait_until(lambda: first.outcomes and second.outcomes, "both have an outcome")
        first.confirmed.set()
        first.outcome()
        second.give_back()
        assert names(node) == ["a.mp4"]
        running.deliver("a.mp4").outcome()
        assert (names(node), raw.reads) == ([], 1)


@pytest.mark.heavy
@needs_ffmpeg
def test_without_the_option_a_finished_video_stays_and_a_wait_for_room_names_the_option(encodes):
    raw = Folder("a.mp4", "b.mp4")
    with lone_node(*encodes, ROOM_FOR_ONE) as node, command(node, raw, Folder()) as running:
        assert running.deliver("a.mp4").outcome() == running.deliver("a.mp4").outcome()
        running.deliver("b.mp4")
        running.wait_for("b.mp4 waits", "--retract-finished")
        assert (names(node), job_events(node).count("encoding a video")) == (["a.mp4"], 1)
        assert raw.reads == 1  # The node must not take the second video for a repetition of the first.


@pytest.mark.heavy
@needs_ffmpeg
def test_a_token_that_may_not_retract_is_named(encodes, tmp_path):
    key = str(tmp_path / "cluster.key")
    assert dayfly("keygen", "-o", key).code == 0
    with lone_node(*encodes, ROOM_FOR_ONE, "--private", "--key-file", key) as node:
        rights = "--read", "encoder/", "--post", "encoder/", "--encode"
        token = dayfly("token", "add", "old", *rights, "--node", node.url).out.strip()
        with command(node, Folder("a.mp4", "b.mp4"), Folder(), token, retracts=True) as running:
            assert not running.deliver("a.mp4").outcome().is_dead
            assert "the token 'old' may not retract" in running.lines[-1]
            running.deliver("b.mp4")
            running.wait_for("b.mp4 waits", "may not retract")


@pytest.mark.heavy
@needs_ffmpeg
def test_the_file_of_a_renewed_message_stays_until_another_needs_its_room(encodes, monkeypatch):
    monkeypatch.setattr(disk_budget, "_COMES_BACK_S", 0)
    raw, out = Folder("a.mp4", "b.mp4"), Folder()
    out.is_down = True
    with lone_node(*encodes, ROOM_FOR_ONE) as node, command(node, raw, out, retracts=True) as running:
        first = running.deliver("a.mp4")
        running.wait_for("the bucket is down")
        first.give_back()
        running.encoder.note_renewed(body("a.mp4"), 10)
        assert names(node) == ["a.mp4"]
        out.is_down = False
        assert not running.deliver("b.mp4").outcome().is_dead
        assert names(node) == []


@needs_ffmpeg
def test_a_renewed_message_whose_object_is_refused_holds_up_no_retraction(encodes, monkeypatch):
    monkeypatch.setattr(disk_budget, "_COMES_BACK_S", 0)
    raw = Folder("a.mp4", "b.mp4")
    find = raw.find

    def find_or_refuse(key):
        if key == "locked.mp4":
            raise Failure("the bucket answered 403")
        return find(key)

    raw.find = find_or_refuse
    with lone_node(*encodes, ROOM_FOR_ONE) as node, command(node, raw, Folder(), retracts=True) as running:
        first = running.deliver("a.mp4", confirms=False)
        wait_until(lambda: first.outcomes, "it has an outcome")
        first.give_back()
        for path in ("locked.mp4", "a.mp4"):
            running.encoder.note_renewed(body(path), 10)
        assert not running.deliver("b.mp4").outcome().is_dead
        assert names(node) == []


@pytest.mark.heavy
@needs_ffmpeg
def test_the_pause_for_qualities_that_do_not_fit_doubles_and_outlasts_a_delivery(encodes, monkeypatch):
    now_s = 0.0
    monkeypatch.setattr(job, "time", type("Clock", (), {"monotonic": lambda: now_s}))
    with lone_node(*encodes, ROOM_FOR_ONE) as node, command(node, Folder("a.mp4")) as running:
        put(node, "ballast", bytes(SIZE - 100))
        pauses = running.encoder.pauses

        def ends_s():
            return next((pause.ends_s for pause in pauses.copy().values()), None) or 0

        for number, pause_s in enumerate((300, 600, 1200), 1):
            delivery = running.deliver("a.mp4")
            wait_until(lambda now_s=now_s: ends_s() > now_s, "a pause begins")
            assert (ends_s() - now_s, job_events(node).count("encoding a video")) == (pause_s, number)
            delivery.give_back()
            now_s = ends_s()


def test_a_message_that_waits_for_space_or_in_an_idle_cluster_does_not_wait_for_its_turn(monkeypatch):
    monkeypatch.setattr(job, "_CLAIM_S", 0)
    with lone_node("--encoders=0", ROOM_FOR_ONE) as node, command(node, Folder("a.mp4", "b.mp4")) as running:
        first = running.deliver("a.mp4").message
        wait_until(lambda: first.waits_for is Wait.OTHER, "no node takes the job")
        second = running.deliver("b.mp4").message
        wait_until(lambda: second.waits_for is Wait.SPACE, "the second video does not fit")


def test_a_message_whose_bytes_are_lost_does_not_wait_for_its_turn(tmp_path, monkeypatch):
    monkeypatch.setattr(job, "_CLAIM_S", 3600)
    with lone_node("--encoders=0", f"--data-dir={tmp_path}") as node, command(node, None) as running:
        put(node, "a.mp4", noise(SIZE))
        node.kill()
        shutil.rmtree(tmp_path / "files")
        node.start().wait_ready()
        put(node, "b.mp4", bytes(SIZE))
        lost, whole = (running.deliver(path).message for path in ("a.mp4", "b.mp4"))
        running.wait_for("a.mp4 waits")
        running.wait_for("b.mp4 waits")
        assert whole.waits_for is Wait.TURN
        wait_until(lambda: lost.waits_for is Wait.OTHER, "it holds up no other")


def test_a_message_whose_object_cannot_be_read_does_not_wait_for_its_turn_while_it_tries_again():
    raw, message, returned, waits = Folder("a.mp4"), Message(body("a.mp4")), threading.Event(), []

    def read(stored):
        waits.append(message.waits_for)
        if len(waits) == 2:
            returned.set()
        raise Failure("the bucket answered 503")

    raw.read = read
    with lone_node("--encoders=0") as node, command(node, raw) as running:
        running.encoder.work(message, returned, pytest.fail)
    assert waits == [Wait.DOWNLOAD, Wait.OTHER]


def test_a_message_that_has_returned_begins_no_copy():
    raw, returned = Folder("a.mp4"), threading.Event()
    stored = raw.find("a.mp4")
    raw.find = lambda key: returned.set() or stored
    with lone_node("--encoders=0") as node, command(node, raw) as running:
        running.encoder.work(Message(body("a.mp4")), returned, pytest.fail)
    assert raw.reads == 0


def test_a_missing_object_waits_only_while_its_folder_is_empty():
    raw = Folder()
    with lone_node("--encoders=0") as node, command(node, raw) as running:
        delivery = running.deliver("a.mp4")
        running.wait_for("a.mp4 waits", "no object at all")
        raw.objects["other.mp4"] = b""
        assert "is a dead letter: there is no object s3://bucket/a.mp4" in delivery.outcome().sentence


@pytest.mark.heavy
def test_with_a_doubtful_input_a_missing_file_waits_until_any_file_is_found():
    with lone_node("--encoders=0") as node, command(node, None, input_doubt="see .env") as running:
        missing = [running.deliver(path) for path in ("a.mp4", "long/" * 60)]
        running.wait_for("a.mp4 waits", "see .env")
        running.wait_for("long/", "see .env")
        put(node, "b.mp4", b"any")
        running.deliver("b.mp4")
        assert all(delivery.outcome().is_dead for delivery in missing)
