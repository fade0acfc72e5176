"""The duty of a stop to leave each file on another node (see `node/replication/hand_over.py`).

The node calls on all nodes to fetch the files that only it holds, as for `?wait=2`. It then follows their
`Have`s, so a peer that has long reported a whole copy need not answer. A peer that keeps no files, or has no
room for this one, counts as full.
"""

from collections import deque
from collections.abc import Callable, Collection

from cluster.files.availability import COMPLETE, FETCHING, NO_ROOM, Availability
from cluster.files.data_connections import SILENCE_S
from cluster.files.routes import FILES_FEATURE
from cluster.files.swarm import Swarm
from cluster.protocol.engine_io import Now
from eventbus.log import Logger
from node.replication.duty import State, Takers
from node.replication.last_records import LastRecords

_log = Logger("dayfly.files")


class LastCopies:
    """Implements `Duty`. `sent_bytes` returns a number that changes while chunks move to peers."""

    def __init__(
        self, swarm: Swarm, takers: Takers, records: LastRecords, sent_bytes: Callable[[], int]
    ) -> None:
        self._swarm = swarm
        self._takers = takers
        self._records = records
        self._sent_bytes = sent_bytes
        self._awaited = deque[Availability]()  # A step looks only at the first ones.
        self._progress: tuple[int, int] | None = None
        self._progress_s = 0.0
        self._stall_s = 0.0

    def step(self, now: Now) -> State:
        while self._awaited and not self._is_awaited(self._awaited[0]):
            self._awaited.popleft()
        if not self._awaited:  # Look at all files again, because a holder may have gone meanwhile.
            self._awaited += sorted(self._left(), key=lambda file: file.chunks)  # as peers fetch them
            for file in self._awaited:
                self._swarm.ask_everywhere(file, again=True)
        if not self._awaited:
            return State.MOVING if self._relies_on_doubted() else State.DONE
        # A peer can fetch a file only when it has its record, which may wait behind others.
        progress = (len(self._awaited), self._sent_bytes())
        if progress != self._progress or self._records.state is State.MOVING:
            self._progress, self._progress_s = progress, now.s
        # A tunnel or proxy acknowledges a chunk long before it arrives. So a peer that is still linked and
        # fetching gets as long as it would wait itself.
        states = self._states(self._awaited[0])
        self._stall_s = SILENCE_S if FETCHING in states.values() else self._takers.stall_s()
        return State.STALLED if now.s >= self._progress_s + self._stall_s else State.MOVING

    def _relies_on_doubted(self) -> bool:
        doubted = self._takers.doubted
        return bool(doubted) and any(self._is_awaited(file, doubted) for file in self._swarm.files.values())

    def _left(self) -> list[Availability]:
        return list(filter(self._is_awaited, self._swarm.files.values())) if self._takers.staying else []

    def _states(self, file: Availability) -> dict[bytes, str]:
        return {id: held.state for id, held in file.peers.items() if id in self._takers.staying}

    def _is_awaited(self, file: Availability, without: Collection[bytes] = ()) -> bool:
        """Return whether the stop would lose the file, and a peer may still take it."""
        if not self._is_last_copy(file, without):
            return False
        states = self._states(file)
        # A peer without a state lacks the file's record, which a full store does not take.
        return any(
            states[id] != NO_ROOM if id in states else id in self._takers.awaited
            for id, peer in self._takers.staying.items()
            if FILES_FEATURE in peer.hello.features
        )

    def _is_last_copy(self, file: Availability, without: Collection[bytes] = ()) -> bool:
        if not file.bits or self._swarm.files.get(file.content) is not file:
            return False
        others = [held for id, held in file.peers.items() if id in self._takers.staying and id not in without]
        if COMPLETE in [held.state for held in others] + [far.state for far in self._swarm.far(file)]:
            return False
        if file.state == COMPLETE:
            return True
        # A part counts if the file needs it, and can still be completed.
        only_here = file.bits
        for other in others:
            only_here &= ~other.bits
        return bool(only_here) and not file.lost

    def log_wait(self) -> None:
        if left := self._left():
            _log.warning(
                "the stop waits for peers to take the files that only this node holds;"
                " a signal or a kill loses them",
                files=len(left),
            )

    def log_end(self, *, has_waited: bool) -> None:
        if self._progress is None:  # No file was ever awaited.
            return
        if left := sum(map(self._is_last_copy, self._swarm.files.values())):
            _log.warning("all peers are stopping or lack room, so nobody takes some files", files=left)
        elif has_waited:
            _log.info("other nodes hold all files now")

    def log_loss(self, reason: str) -> None:
        _log.error(
            "files that only this node held may be lost; send the missing ones again, and set --data-dir",
            files=len(self._left()),
            reason=reason or f"no peer has taken any for {self._stall_s:.0f} s",
        )
