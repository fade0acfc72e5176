"""The records with which nodes coordinate encoding, and their index by job.

The ids of a job's records begin with `.media/KEY/`:

    try/N              a node has claimed try number N
    end/TRY            the try has failed. TRY is N plus the id of the node, such as `1-9f3a…`
    out/TRY/NAME       an output file of the try
    done/TRY           the try has succeeded
    again/M            a user has restarted the job for the Mth time
    stop/M             a user has cancelled the job after M restarts (0 or more)

They expire with the video. Each names the video's record in an attribute, so any node can tell whether that
was retracted. The tags and field names of the structs are a wire and disk format.
"""

import heapq
import math
import re
from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from operator import attrgetter
from typing import Annotated, Final
from urllib.parse import quote, unquote

import msgspec

from node.admission import OwnRecord, is_reserved
from validator import TTL_S_MIN, Record
from validator.manifest import FILE_TYPE, Manifest, manifest_of

JOB_PREFIX: Final = ".media/"

# Jobs without records. Bounded, because a client can post manifests of videos that do not exist. The oldest
# is forgotten until a client asks for its video.
UNTRIED_JOBS_MAX: Final = 10_000

# Per group in `next_jobs`. Keeps a poll short, however many videos there are.
POLLED_JOBS: Final = 20

# Many clients know no media type for these. New endings go into `media_types`: all releases follow a type.
_VIDEO_ENDINGS: Final = (".mkv", ".m4v", ".mts", ".m2ts", ".flv", ".ogv", ".wmv", ".3gp")
_END: Final = attrgetter("video_key")  # keys sort by expiry
_VIDEO: Final = re.compile(r"([0-9a-f]{80}) (\S+)")


class Claim(msgspec.Struct, frozen=True, tag="try"):
    """`node` is the claimant's id, and `expected_s` its estimate of the encoding time."""

    number: int
    node: str
    name: str
    expected_s: float

    @property
    def attempt(self) -> str:
        """Identifies the try. The number is not enough, because two nodes can claim it at once."""
        return f"{self.number}-{self.node}"


class GaveUp(msgspec.Struct, frozen=True, tag="end"):
    """Why a try ended without a result. `TryView` lists the codes; `detail` is for users."""

    code: str
    detail: str

    @property
    def counts(self) -> bool:
        """Whether the try counts toward `JOB_TRIES_MAX`."""
        return self.code != "stopped"

    @property
    def is_final(self) -> bool:
        """Whether the upload itself is at fault, so that a retry would fail too."""
        return self.code in ("not-media", "too-long", "incomplete")


class Rendition(msgspec.Struct, frozen=True):
    """One MP4 file of an encoded video: the video track at one resolution, or the audio (`width` is 0)."""

    name: Annotated[str, msgspec.Meta(pattern=r"\A[av][0-9]\.mp4\Z")]
    codecs: str
    width: int
    height: int
    bandwidth: int
    average_bandwidth: int
    timescale: int
    index_start: int
    index_stop: int

    @property
    def stem(self) -> str:
        return self.name.removesuffix(".mp4")


class Encoded(msgspec.Struct, frozen=True, tag="done"):
    """The result of a try. `poster` is the file name of the preview image, if there is one."""

    duration_s: float
    renditions: list[Rendition]
    poster: str = ""
    warning: str = ""
    node_name: str = ""

    @property
    def pictures(self) -> list[Rendition]:
        """The video tracks, the highest resolution first."""
        return [r for r in self.renditions if r.width]

    @property
    def sounds(self) -> list[Rendition]:
        return [r for r in self.renditions if not r.width]

    @property
    def names(self) -> list[str]:
        """All output files."""
        names = [rendition.name for rendition in self.renditions]
        if self.poster:
            names.append(self.poster)
        return names


class Again(msgspec.Struct, frozen=True, tag="again"):
    """A manual retry. Only tries numbered above `after` count toward `JOB_TRIES_MAX`."""

    round: int
    after: int


class Cancel(msgspec.Struct, frozen=True, tag="stop"):
    """Holds until the next `Again`."""


JobFact = Claim | GaveUp | Encoded | Again | Cancel
_DECODER: Final = msgspec.json.Decoder[JobFact](JobFact)


@dataclass(eq=False, slots=True)
class Job:
    """The encoding of one video, as far as this node holds its records.

    Attributes:
        video_id, video_key: of the video's record, which may not have arrived yet.
        manifest, time_stamp: set once it has.
        records: by the end of their ids, such as `try/1`.
        facts: the same records decoded, except output files.
        state: as of the last poll. Empty if the video was missing.
        since_s: the state of `_Timers`.
        gone: nodes that worked on this job, and have been absent for `CLAIM_GRACE_S`.
    """

    video_id: str
    video_key: bytes
    manifest: Manifest | None = None
    time_stamp: int = 0
    records: dict[str, Record] = field(default_factory=dict[str, Record])
    facts: dict[str, JobFact] = field(default_factory=dict[str, JobFact])
    state: str = ""
    since_s: dict[str, float] = field(default_factory=dict[str, float])
    gone: frozenset[str] = frozenset()

    @property
    def key(self) -> str:
        """The first 16 bytes of the digest of the video's record, in hex."""
        return self.video_key[8:24].hex()

    def id_of(self, name: str) -> str:
        return f"{JOB_PREFIX}{self.key}/{name}"

    def loses_to(self, record: Record) -> bool:
        """The store's conflict rule. If the video never arrived, only its expiry is known."""
        if self.manifest is None:
            return record.key < self.video_key
        return (record.time_stamp, record.digest) < (self.time_stamp, self.video_key[8:])

    def all[Fact](self, kind: type[Fact]) -> list[Fact]:
        return [fact for fact in self.facts.values() if isinstance(fact, kind)]


def is_video(manifest: Manifest) -> bool:
    """Return whether a file seems to be a video, so that it is encoded automatically."""
    name = manifest.name.lower()
    if name.endswith(".mts") and manifest.type.startswith("text/"):  # TypeScript
        return False
    return manifest.type.startswith("video/") or name.endswith(_VIDEO_ENDINGS)


class JobIndex:
    """Indexes the video jobs that the store's records describe.

    `held` looks up a record by id, hidden records and tombstones included.
    """

    def __init__(self, held: Callable[[str], Record | None], ttl_ms: int) -> None:
        self.held = held
        self.jobs = OrderedDict[str, Job]()  # by key
        self._by_video: dict[str, Job] = {}
        self._open = OrderedDict[Job, None]()  # jobs that need attention, the one changed most recently last
        self._untried = OrderedDict[Job, None]()
        self._ttl_ms = ttl_ms

    def note(self, record: Record) -> Job | None:
        """Index a newly stored record. Return its job, if it has one."""
        if not record.id.startswith(JOB_PREFIX):
            if earlier := self._by_video.get(record.id):
                self._touch(earlier)
            manifest = None if is_reserved(record) else manifest_of(record)
            return self.add(record.id, record.key) if manifest and is_video(manifest) else None
        key, _, name = record.id.removeprefix(JOB_PREFIX).partition("/")
        if job := self.jobs.get(key):
            job.records.pop(name, None)
            job.facts.pop(name, None)
            self._touch(job)
        if video := _VIDEO.fullmatch(record.attributes.get("series", "")):
            job = self.add(unquote(video[2]), bytes.fromhex(video[1]))
            job.records[name] = record
            self._untried.pop(job, None)
            with suppress(ValueError, RecursionError):  # a file, or a record of a later release
                fact = _DECODER.decode(record.raw)
                if not isinstance(fact, Claim) or name == f"try/{fact.number}":
                    job.facts[name] = fact
        return job

    def add(self, video_id: str, video_key: bytes) -> Job:
        """Return the video's job, creating it if needed."""
        job = Job(video_id, video_key)
        if self.jobs.setdefault(job.key, job) is job:
            self._by_video[video_id], self._untried[job] = job, None
            self._touch(job)
            self.video(job)
            if len(self._untried) > UNTRIED_JOBS_MAX:
                self.forget(next(iter(self._untried)))
        return self.jobs[job.key]

    def next_jobs(self) -> list[Job]:
        """Return the jobs to poll now, in order of expiry.

        These are the open jobs that expire first and that changed last, and a round-robin share of all jobs.
        """
        in_turn = list(islice(self.jobs.values(), POLLED_JOBS))
        for job in in_turn:
            self.jobs.move_to_end(job.key)
        urgent = heapq.nsmallest(POLLED_JOBS, self._open, key=_END)
        return sorted({*urgent, *islice(reversed(self._open), POLLED_JOBS), *in_turn}, key=_END)

    def set_open(self, job: Job, is_open: bool) -> None:
        """An open job is polled even if no record arrives for it."""
        if is_open:
            self._open[job] = None
        else:
            self._open.pop(job, None)

    def forget(self, job: Job) -> None:
        """Its records stay in the store."""
        del self.jobs[job.key]
        self._open.pop(job, None)
        self._untried.pop(job, None)
        if self._by_video.get(job.video_id) is job:
            del self._by_video[job.video_id]

    def _touch(self, job: Job) -> None:
        self._open[job] = None
        self._open.move_to_end(job)

    def video(self, job: Job) -> Record | None:
        """Return the record of the job's video, or None if it has not arrived or is gone."""
        record = self.held(job.video_id)
        if record is None or record.key != job.video_key:
            return None
        if job.manifest is None:
            job.manifest, job.time_stamp = manifest_of(record), record.time_stamp
        return record if job.manifest else None

    def is_revoked(self, job: Job) -> bool:
        """Return whether the video was retracted, or lost its id to another record."""
        record = self.held(job.video_id)
        if record is None or not (record.is_tombstone or job.loses_to(record)):
            return False
        # If the job went on after that record had expired, the id was used again and our clock is behind.
        return all(each.time_stamp < record.ends_at(self._ttl_ms) for each in job.records.values())

    def is_retracted(self, id: str) -> bool:
        return (record := self.held(id)) is not None and record.is_tombstone

    def left_s(self, job: Job, wall_ms: int) -> float:
        """Return the seconds until the job's video expires."""
        return (int.from_bytes(job.video_key[:8]) + self._ttl_ms - wall_ms) / 1000

    def record(self, job: Job, name: str, fact: JobFact | Manifest, wall_ms: int) -> OwnRecord:
        """Build a record that expires with the job's video."""
        attributes = {"series": f"{job.video_key.hex()} {quote(job.video_id)}"}
        if isinstance(fact, Manifest):
            attributes["type"] = FILE_TYPE
        # Round up to a TTL that nodes accept.
        ttl_s = max(math.ceil(self.left_s(job, wall_ms)), TTL_S_MIN)
        ttl = ttl_s if ttl_s * 1000 < self._ttl_ms else None
        return OwnRecord(msgspec.json.encode(fact).decode(), job.id_of(name), None, attributes, ttl)
