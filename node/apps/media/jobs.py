"""Leaderless scheduling of encoding jobs.

A node that holds the whole video, has a free slot and sees no live claim posts a *claim*: the record `try/N`
(see `job_index`). Concurrent claims share that id, so the store's conflict rule picks the same winner
everywhere, and the loser stops. A claim is a lease that lasts while its node is a member of the cluster.

If both parts of a split network finish, all nodes delete the later result. If the link fails again while the
results cross it, each part may delete the other's, and the video is encoded again.

A result that was lost with its node is encoded again after 30 s. If the records of its files died too, that
takes 60 s, and a node with a full store or a damaged journal does not do it, because it may merely lack them.
A lost record of the poster alone is not replaced.
"""

from collections.abc import Container, Iterator
from typing import Final, Literal, NamedTuple, Protocol

from cluster.protocol.engine_io import Now
from node.admission import OwnRecord
from node.apps.media.job_index import Again, Cancel, Claim, Encoded, GaveUp, Job, JobFact, JobIndex
from validator import TTL_S_MIN

# Then the job is dead. A try counts as soon as it begins, because the video may crash the node.
JOB_TRIES_MAX: Final = 3

# How long a claim outlives its node's membership. A broken link is usually back sooner.
CLAIM_GRACE_S: Final = 30.0

# The backoff, multiplied by the number of failed tries.
RETRY_PAUSE_S: Final = 30.0

# Extra backoff for a node that has failed at this job, because the fault may be its own.
OTHERS_FIRST_S: Final = 5.0

# After failing at this many videos in a row, a node leaves the work to others for `COOLDOWN_S`. Otherwise one
# broken node would use up the tries of all jobs.
COOLDOWN_FAILURES: Final = 3
COOLDOWN_S: Final = 600.0

# A node in cooldown or short of space still takes a job that has waited this long. If it took none, three odd
# files could stop all encoding.
LAST_RESORT_S: Final = 60.0

# While a requested video has not arrived: the delays before requesting another, and the same one again.
FETCH_NEXT_S, FETCH_AGAIN_S = 15.0, 60.0

_NODE_LOST: Final = GaveUp("node-lost", "the node left the cluster while it was encoding")
_RESULT_LOST: Final = GaveUp("encoder-failed", "the result was lost")
_STOPPED: Final = GaveUp("stopped", "the node or the job was stopped")


class Executor(Protocol):
    """What `JobScheduler` needs from its node. No method blocks, and stored records enter the `JobIndex` at
    once.
    """

    def post(self, record: OwnRecord) -> bool:
        """Return whether the record was stored."""
        ...

    def retract_own(self, id: str) -> None:
        """Retract one of a job's records."""

    def can_encode(self, job: Job) -> bool:
        """Return whether the node has ffmpeg, and the free disk space for this job."""
        ...

    def is_tight(self, job: Job) -> bool:
        """Return whether the quota may be too small for both the original and its renditions."""
        ...

    def holds(self, id: str) -> bool:
        """Return whether the file is complete here."""
        ...

    def is_lost(self, id: str) -> bool:
        """Return whether the file has a chunk that no node holds."""
        ...

    def may_lack_records(self) -> bool:
        """Return whether this node may lack records that others hold, for want of room or after damage."""
        ...

    def fetch(self, id: str) -> bool:
        """Start fetching the file. Return False if no node offers it."""
        ...

    def start(self, job: Job, claim: Claim) -> None:
        """Start the encoder. Call `JobScheduler.ended` when it exits, even after `stop`."""

    def stop(self, job: Job) -> None:
        """Kill the encoder."""


class Try(NamedTuple):
    """`end` is None for a running or successful try."""

    claim: Claim
    end: GaveUp | None


class JobStatus(NamedTuple):
    """`tries` are those since the last manual retry. `winner` is the attempt whose output is used."""

    state: Literal["waiting", "encoding", "ready", "dead", "cancelled"]
    tries: list[Try]
    winner: str = ""


class _Timers:
    """How long each condition of a job has held.

    Create one per poll, and call `lasts` for every condition that holds. All other timers are reset.
    """

    def __init__(self, job: Job, now_s: float) -> None:
        self.are_running = False
        self._job, self._now_s = job, now_s
        self._earlier_s, job.since_s = job.since_s, {}

    def lasts(self, what: str, seconds: float) -> bool:
        """Note that `what` holds now, and return whether it has for `seconds`."""
        since_s = self._job.since_s[what] = self._earlier_s.get(what, self._now_s)
        is_over = self._now_s - since_s >= seconds
        self.are_running |= not is_over
        return is_over


class JobScheduler:
    """Decides which jobs this node starts, stops and cleans up.

    Args:
        node, name: this node's id and name.
        slots: how many videos it may encode at once.
        patience_s: the delay before it retracts garbage. It differs between nodes, so that usually only one
            does.
    """

    def __init__(
        self, job_index: JobIndex, executor: Executor, node: str, name: str, slots: int, patience_s: float
    ) -> None:
        self.running: dict[Job, Claim] = {}
        self.cooldown_until_s = 0.0
        self._job_index, self._executor = job_index, executor
        self._node, self._name = node, name
        self._slots, self._patience_s = slots, patience_s
        self._failed: set[str] = set()  # the jobs at which this node has failed since its last success
        self._fetched_s: dict[Job, float] = {}
        self._s_per_byte = 1 / 1_500_000  # a core encodes the video of a phone about as fast as it plays

    # --- what the records mean --------------------------------------------------------------------------

    def status(self, job: Job) -> JobStatus:
        """A function of the job's records and the membership, so nodes that agree on those agree on it."""
        again, winner = _round(job), winner_of(job)
        claims = sorted((c for c in job.all(Claim) if c.number > again.after), key=lambda c: c.number)
        tries = [Try(claim, None if claim.attempt == winner else self._end(job, claim)) for claim in claims]
        ends = [end for _, end in tries if end is not None]
        if winner:
            return JobStatus("ready", tries, winner)
        if _is_cancelled(job):
            return JobStatus("cancelled", tries)
        if len(ends) < len(tries):
            return JobStatus("encoding", tries)
        is_dead = any(end.is_final for end in ends) or sum(end.counts for end in ends) >= JOB_TRIES_MAX
        return JobStatus("dead" if is_dead else "waiting", tries)

    def _end(self, job: Job, claim: Claim) -> GaveUp | None:
        end = job.facts.get(f"end/{claim.attempt}")
        return end if isinstance(end, GaveUp) else _NODE_LOST if claim.node in job.gone else None

    # --- what the node does -----------------------------------------------------------------------------

    def poll(self, members: Container[str], now: Now) -> None:
        """Call this after each change and every second, once the node has caught up with the cluster.

        `members` are the ids of the other nodes.
        """
        for job, claim in list(self.running.items()):
            if not self._is_wanted(job, claim):
                self._executor.stop(job)
        work: list[Job] = []
        for job in self._job_index.next_jobs():
            if self._job_index.left_s(job, now.wall_ms) <= 0 or not (
                job.records or self._job_index.video(job)
            ):
                self._job_index.forget(job)
            elif self._poll_job(job, members, now):
                work.append(job)
        self._take_work(work, now)

    def ended(self, job: Job, outcome: Encoded | GaveUp | None, now: Now) -> None:
        """Post the outcome of an encoder, which is None if it was stopped."""
        claim = self.running.pop(job, None)
        if claim is None or self._job_index.video(job) is None:
            return
        if outcome is None or not self._is_wanted(job, claim):
            outcome = _STOPPED
        if isinstance(outcome, Encoded):
            self._failed.clear()
            took_s = (now.wall_ms - job.records[f"try/{claim.number}"].time_stamp) / 1000
            self._s_per_byte = (self._s_per_byte + max(took_s, 0) / _size(job)) / 2
        elif outcome.counts and not outcome.is_final:
            self._failed.add(job.key)
            if len(self._failed) >= COOLDOWN_FAILURES:
                self.cooldown_until_s = now.s + COOLDOWN_S
                self._failed.clear()
        self._post(job, f"{'done' if isinstance(outcome, Encoded) else 'end'}/{claim.attempt}", outcome, now)

    def leave(self, now: Now) -> None:
        """Release the claims at shutdown. The interrupted tries do not count toward `JOB_TRIES_MAX`."""
        self._slots = 0
        for job in list(self.running):
            self._executor.stop(job)
            self.ended(job, None, now)

    def retry(self, job: Job, now: Now) -> bool:
        """Begin a new round of tries. Return whether the request was stored."""
        self.cooldown_until_s = 0.0
        again = Again(_round(job).round + 1, _last_number(job))
        return self._post(job, f"again/{again.round}", again, now)

    def cancel(self, job: Job, now: Now) -> bool:
        """Cancel the job on all nodes. Return whether the request was stored."""
        return _is_cancelled(job) or self._post(job, f"stop/{_round(job).round}", Cancel(), now)

    def _is_wanted(self, job: Job, claim: Claim) -> bool:
        """Return whether the video still exists and the claim still holds."""
        state, tries, _ = self.status(job)
        return state == "encoding" and Try(claim, None) in tries and self._job_index.video(job) is not None

    def _poll_job(self, job: Job, members: Container[str], now: Now) -> bool:
        """Update a job and collect its garbage. Return whether this node could take it up."""
        timers = _Timers(job, now.s)
        absent = {node for node in _nodes(job) if node != self._node and node not in members}
        job.gone = frozenset(node for node in absent if timers.lasts(node, CLAIM_GRACE_S))
        for name in list(self._garbage(job)):
            if timers.lasts(name, self._patience_s):
                self._executor.retract_own(job.id_of(name))
        status = self.status(job)
        job.state = status.state if self._job_index.video(job) else ""
        if job.state:
            self._repair(job, status, timers, now)
        is_work = job.state in ("waiting", "encoding") and self._executor.can_encode(job)
        # The record of a video comes a moment before the news of who has its bytes.
        if is_work and self._executor.is_lost(job.video_id) and timers.lasts("no source", OTHERS_FIRST_S):
            is_work = False
        if (
            is_work
            and job.state == "waiting"
            and (now.s < self.cooldown_until_s or self._executor.is_tight(job))
        ):
            is_work = timers.lasts("last resort", LAST_RESORT_S)
        self._job_index.set_open(job, is_work or job.state == "encoding" or timers.are_running)
        return is_work and job not in self.running

    def _take_work(self, work: list[Job], now: Now) -> None:
        """Claim waiting jobs whose videos are here. If a slot stays free, fetch one missing video."""
        if now.s < self.cooldown_until_s and any(job.state == "encoding" for job in work):
            return
        missing: list[Job] = []
        for job in work:
            if not self._has_slot():
                return
            if not self._executor.holds(job.video_id):
                missing.append(job)
            elif job.state == "waiting" and self._is_due(job, self.status(job).tries, now):
                expected_s = round(1 + _size(job) * self._s_per_byte, 1)
                claim = Claim(self._free_number(job), self._node, self._name, expected_s)
                if self._post(job, f"try/{claim.number}", claim, now):
                    self.running[job] = claim
                    self._executor.start(job, claim)
        if self._has_slot():
            self._fetch_one(missing, now)

    def _fetch_one(self, missing: list[Job], now: Now) -> None:
        self._fetched_s = {job: s for job, s in self._fetched_s.items() if now.s - s < FETCH_AGAIN_S}
        if any(now.s - s < FETCH_NEXT_S and job in missing for job, s in self._fetched_s.items()):
            return
        # If no video waits, fetch one that another node encodes. That node may have the only copy.
        for job in sorted(missing, key=lambda job: job.state != "waiting"):
            if job not in self._fetched_s and self._executor.fetch(job.video_id):
                self._fetched_s[job] = now.s
                return

    def _free_number(self, job: Job) -> int:
        """Skips each N whose `try/N` is a tombstone, because that id cannot be reused."""
        number = _last_number(job) + 1
        while self._job_index.is_retracted(job.id_of(f"try/{number}")):
            number += 1
        return number

    def _has_slot(self) -> bool:
        return len(self.running) < self._slots

    def _is_due(self, job: Job, tries: list[Try], now: Now) -> bool:
        """Return whether the backoff is over, and the video is not about to expire."""
        if self._job_index.left_s(job, now.wall_ms) < TTL_S_MIN:
            return False
        if any(claim.node == self._node and end and end.code == "no-room" for claim, end in tries):
            return False  # the same work would be thrown away again
        failed = [claim for claim, end in tries if end is not None and end.counts]
        last = job.records.get(f"end/{failed[-1].attempt}") if failed else None
        if last is None:
            return True
        pause_s = RETRY_PAUSE_S * len(failed) + OTHERS_FIRST_S * any(c.node == self._node for c in failed)
        return now.wall_ms >= last.time_stamp + pause_s * 1000

    def _repair(self, job: Job, status: JobStatus, timers: _Timers, now: Now) -> None:
        """Reopen a job whose result is lost, for example with the only node that held the renditions."""
        if status.state == "encoding":
            for claim, end in status.tries:
                is_stale = end is None and claim.node == self._node and self.running.get(job) != claim
                if is_stale and not self._post(job, f"end/{claim.attempt}", _RESULT_LOST, now):
                    # A full store still accepts a tombstone. Without it, the claim would block the job.
                    self._executor.retract_own(job.id_of(f"try/{claim.number}"))
                    self.cooldown_until_s = now.s + COOLDOWN_S
        # The result may still exist on nodes that are cut off. So only a node that can replace it acts.
        elif (
            self._is_result_lost(job, status.winner)
            and timers.lasts(f"lost {status.winner}", CLAIM_GRACE_S)
            and self._has_slot()
            and self._executor.holds(job.video_id)
            and self._executor.can_encode(job)
        ):
            self._executor.retract_own(job.id_of(f"done/{status.winner}"))

    def _is_result_lost(self, job: Job, winner: str) -> bool:
        """Return whether no node has the bytes of a rendition, or its record has died with its node."""
        ids = _rendition_ids(job, winner)
        if any(map(self._executor.is_lost, ids)):
            return True
        # While the encoding node lives, a record that is missing here is only late.
        if winner.partition("-")[2] not in job.gone or self._executor.may_lack_records():
            return False
        return any(self._job_index.held(id) is None for id in ids)

    def _garbage(self, job: Job) -> Iterator[str]:
        """Yield the names of the job's records that nobody needs, such as a failed try's output."""
        if self._job_index.is_revoked(job):
            yield from job.records
            return
        winner = winner_of(job)
        if any(map(self._job_index.is_retracted, _rendition_ids(job, winner))):
            yield f"done/{winner}"
            return  # another result may take its place
        losers: dict[str, list[str]] = {}
        for name in job.records:
            if name.startswith(("out/", "done/")) and (attempt := name.split("/")[1]) != winner:
                losers.setdefault(attempt, []).append(name)
        for attempt, names in losers.items():
            done = self._job_index.held(job.id_of(f"done/{attempt}"))
            if done is not None or f"end/{attempt}" in job.records:
                yield from names
            # Files arrive before their `done`. First retract that, so that it cannot win without them.
            elif self._is_abandoned(job, attempt):
                yield f"done/{attempt}"

    def _is_abandoned(self, job: Job, attempt: str) -> bool:
        """Return whether an attempt has stopped, although no record tells its outcome."""
        number, _, node = attempt.partition("-")
        # A node with a full store can retract its claim, but cannot add a tombstone for its `done`.
        # Concurrent claims share their id, so this attempt may yet succeed. Keep it until a result exists.
        if winner_of(job) and self._job_index.is_retracted(job.id_of(f"try/{number}")):
            return True
        return node in job.gone or (node == self._node and job not in self.running)

    def _post(self, job: Job, name: str, fact: JobFact, now: Now) -> bool:
        return self._executor.post(self._job_index.record(job, name, fact, now.wall_ms))


def _round(job: Job) -> Again:
    return max(job.all(Again), key=lambda again: again.round, default=Again(0, 0))


def _is_cancelled(job: Job) -> bool:
    return f"stop/{_round(job).round}" in job.facts


def _last_number(job: Job) -> int:
    return max((_round(job).after, *(claim.number for claim in job.all(Claim))))


def winner_of(job: Job) -> str:
    """Return the attempt that finished first, or "". Several can finish during a partition."""
    done = [(job.records[n].time_stamp, n) for n, fact in job.facts.items() if isinstance(fact, Encoded)]
    return min(done)[1].removeprefix("done/") if done else ""


def _rendition_ids(job: Job, attempt: str) -> list[str]:
    result = job.facts.get(f"done/{attempt}")
    renditions = result.renditions if isinstance(result, Encoded) else []
    return [job.id_of(f"out/{attempt}/{each.name}") for each in renditions]


def _nodes(job: Job) -> set[str]:
    """Return the ids of the nodes that have worked on this job."""
    attempts = {claim.attempt for claim in job.all(Claim)}
    # If another node's claim has replaced a node's claim, only the result and its files still name that node.
    attempts |= {name.split("/")[1] for name in job.records if name.startswith(("out/", "done/"))}
    return {attempt.partition("-")[2] for attempt in attempts}


def _size(job: Job) -> int:
    # The extra 1 MB accounts for the time that ffmpeg needs to start.
    return 1_000_000 + (job.manifest.size if job.manifest else 0)
