"""Simulated video jobs. Records, job index, scheduler and driver are real; encoders and files are not."""

from collections.abc import Callable, Sequence
from functools import partial
from hashlib import sha256

from cluster.protocol import engine_io as io
from cluster.protocol.messages import WireRecord
from cluster.protocol.replica import Admitted
from eventbus import Event, RecordStored
from node.admission import OwnRecord, PostedRecord, PostResult, Submission
from node.admission.file_conflicts import VETO_PREFIX
from node.apps.media.driver import JobDriver
from node.apps.media.job_index import Claim, Encoded, GaveUp, Job, JobIndex, Rendition
from node.apps.media.jobs import JobStatus
from tests.sim.faults import Chaos
from tests.sim.host import Host
from tests.sim.tasks import SimulatedTimer, start_task
from tests.sim.world import Machine, Violation, World
from validator import Record
from validator.manifest import FILE_TYPE, Manifest
from validator.series import name_of

RESULT = Encoded(9.0, [Rendition("v0.mp4", "avc1.64000b", 160, 90, 1, 1, 1, 800, 900)])
FAILURES = {"poison": GaveUp("encoder-failed", "it crashed"), "text": GaveUp("not-media", "it is a text")}


class Studio(Host):
    """A simulated node with one encoder. The size of a video is its work in seconds. Its name can be one of
    `FAILURES`, or `bomb`, which crashes the node.

    Attributes:
        broken: whether the encoder of this node fails at every video.
        small: whether the node has no space for results.
        lacks: the ids of videos that the node must fetch first.
        lost: the ids of files whose bytes no node has.
    """

    def __init__(self, world: World, machine: Machine, join: tuple[str, ...] = ()) -> None:
        super().__init__(world, machine, join)
        self.job_index = JobIndex(lambda id: self.store.get(id, self.now().wall_ms), world.ttl_ms)
        timer = SimulatedTimer(self, late_s=0.01)
        self._driver = JobDriver(
            self.job_index, self, node_id=self.node_id, name=self.name, slots=1, timer=timer, clock=self.now
        )
        self.scheduler = self._driver.scheduler
        self.broken = self.small = False
        self.lacks: set[str] = set()
        self.lost: set[str] = set()
        self.encoding: tuple[Job, Claim] | None = None
        start_task(self._driver.run, lambda: self.engine.ready, self._running_peers)
        self.bus.listen(self._on_events)

    def upload(self, id: str, work_s: int = 5, name: str = "", ttl_s: int | None = None) -> Record | None:
        text = Manifest(name or id, work_s, "video/mp4", sha256((name or id).encode()).hexdigest()).text()
        posted = PostedRecord(text, id, None, {"type": FILE_TYPE}, ttl_s)
        return self._publish(self.admission.submit_many([posted], self.now().wall_ms)[0])

    def job(self, id: str) -> Job:
        return next(
            job for job in self.job_index.jobs.values() if job.video_id == id and self.job_index.video(job)
        )

    def statuses(self) -> dict[str, JobStatus]:
        return {
            job.video_id: self.scheduler.status(job)
            for job in self.job_index.jobs.values()
            if self.job_index.video(job)
        }

    def kept(self, part: str = ".media/") -> set[str]:
        """Return the ids of all records with text that contain `part`."""
        return {record.id for record in self.page() if part in record.id and not record.is_tombstone}

    def retract(self, id: str) -> Submission:
        submission = super().retract(id)
        if submission.record is not None:
            self._driver.on_record(submission.record)
        return submission

    def admit(self, records: Sequence[WireRecord], peer: str) -> Admitted:
        admitted = super().admit(records, peer)
        for record in self.lookup(admitted.stored):
            self._driver.on_record(record)
        return admitted

    # --- `Executor` -------------------------------------------------------------------------------------

    def post(self, record: OwnRecord) -> bool:
        return self._publish(self.admission.submit_many([record], self.now().wall_ms)[0]) is not None

    def retract_own(self, id: str) -> None:
        self._publish(self.admission.retract(id, None, self.now().wall_ms, own=True))

    def can_encode(self, job: Job) -> bool:
        return True

    def is_tight(self, job: Job) -> bool:
        return self.small

    def holds(self, id: str) -> bool:
        return id not in self.lacks

    def is_lost(self, id: str) -> bool:
        return id in self.lost

    def may_lack_records(self) -> bool:
        return self.is_full() or self.engine.full_stores.lacks_records

    def fetch(self, id: str) -> bool:
        if id not in self.lost:
            self._later(0.5, partial(self.lacks.discard, id))
        return id not in self.lost

    def start(self, job: Job, claim: Claim) -> None:
        if self.encoding is not None:
            raise Violation(f"{self} runs two encoders")
        assert job.manifest is not None
        self.encoding = (job, claim)
        self._later(job.manifest.size, partial(self._finish, job, claim, job.manifest.name))

    def stop(self, job: Job) -> None:
        self._later(0.01, partial(self._end, job, self.scheduler.running[job], None))

    def _finish(self, job: Job, claim: Claim, name: str) -> None:
        if self.encoding != (job, claim):
            return
        self.world.totals["encoded"] += 1
        if name == "bomb":
            self.crash(power=True)
        elif self.small:
            self._end(job, claim, GaveUp("no-room", "it does not fit"))
        elif self.broken or name in FAILURES:
            self._end(job, claim, FAILURES.get(name, FAILURES["poison"]))
        else:  # the files come first, so that a fault can hit between them and the result
            output = Manifest("v0.mp4", 1, "video/mp4", "0" * 64)
            stored = self.post(
                self.job_index.record(job, f"out/{claim.attempt}/v0.mp4", output, self.now().wall_ms)
            )
            self._later(1.0, partial(self._end, job, claim, RESULT if stored else FAILURES["poison"]))

    def _end(self, job: Job, claim: Claim, outcome: Encoded | GaveUp | None) -> None:
        if self.encoding == (job, claim):
            self.encoding = None
            self._driver.on_end(job, outcome)

    def _publish(self, submission: Submission) -> Record | None:
        record = submission.record
        if submission.result is not PostResult.STORED or record is None:
            return None
        self.world.note(f"{self} posts {record.id}: {record.raw}")
        self.world.posted.setdefault(record.digest, (record, self.world.now_s))
        self.feed(io.RecordsPosted([record.digest]))
        self._driver.on_record(record)
        return record

    def _on_events(self, events: Sequence[Event]) -> None:
        """Announce what admission makes by itself, such as the version of a file that lost its id."""
        for event in events:
            if type(event) is RecordStored and not event.source:
                record = event.record
                # A tombstone has no label, so only its id shows that it retracts a version.
                is_version = name_of(record) != record.id or (record.is_tombstone and "~" in record.id)
                if record.id.startswith(VETO_PREFIX) or (is_version and record.id[0] != "."):
                    self.world.posted.setdefault(record.digest, (record, self.world.now_s))
                    self._later(0.0, partial(self._publish, Submission(PostResult.STORED, record)))

    def _running_peers(self) -> set[str]:
        peers = [*self.links, *(peer.node_id for peer in self.engine.liveness.listed)]
        return {peer.hex() for peer in peers}

    def _later(self, seconds: float, action: Callable[[], None]) -> None:
        self.world.at(self.world.now_s + seconds, partial(self.do, action))


class StudioChaos(Chaos):
    """All faults of the simulator, for nodes that encode."""

    def start(self, machine: Machine) -> Host:
        self._world.dark.discard(machine.address)
        return Studio(self._world, machine, self._seeds)
