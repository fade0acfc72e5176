"""Build the `JobScheduler` and poll it, on real and simulated nodes alike."""

from collections.abc import Callable
from math import inf
from typing import Final

from cluster.protocol.engine_io import Now
from eventbus import Wakeup
from eventbus.timer import Timer
from node.apps.media.job_index import Encoded, GaveUp, Job, JobIndex
from node.apps.media.jobs import Executor, JobScheduler
from validator import Record

JOB_POLL_S: Final = 1.0


class JobDriver:
    """Polls after each change, and every `JOB_POLL_S`. While the cluster has no videos, it sleeps.

    Args:
        slots: how many encoders this node runs at once.

    Attributes:
        polled: is notified after each poll.
    """

    def __init__(
        self,
        job_index: JobIndex,
        executor: Executor,
        *,
        node_id: bytes,
        name: str,
        slots: int,
        timer: Timer,
        clock: Callable[[], Now],
    ) -> None:
        patience_s = 1 + 3 * node_id[0] / 256
        self.scheduler = JobScheduler(job_index, executor, node_id.hex(), name, slots, patience_s)
        self.polled = Wakeup()
        self._job_index = job_index
        self._timer = timer
        self._clock = clock

    def wake(self) -> None:
        if self._job_index.jobs:
            self._timer.wake()

    def on_record(self, record: Record) -> None:
        """Index a new record that is a file, replaces one, or belongs to a job."""
        self._job_index.note(record)
        self.wake()

    def on_end(self, job: Job, outcome: Encoded | GaveUp | None) -> None:
        """Note the outcome of an encoder, which is None if the encoder was stopped."""
        self.scheduler.ended(job, outcome, self._clock())
        self.wake()

    async def run(self, is_ready: Callable[[], bool], running_peers: Callable[[], set[str]]) -> None:
        """Run until cancelled. `running_peers` returns the ids of the other nodes, in hex."""
        while True:
            await self._timer.sleep(JOB_POLL_S if self._job_index.jobs else inf)
            if is_ready():
                self.scheduler.poll(running_peers(), self._clock())
            self.polled.notify()
