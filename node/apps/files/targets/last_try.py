"""The duty of a stop to send a target what it is owed (see `node/replication/hand_over.py`). No I/O.

Each name gets one more attempt, without its pause, so a file that the target always refuses costs no other.
The try ends early if the target itself seems to be down.
"""

from collections.abc import Callable

from cluster.protocol.engine_io import Now
from eventbus.log import Logger
from node.apps.files.files import File
from node.apps.files.targets.backlog import Backlog
from node.replication.duty import State
from validator.series import name_of

_log = Logger("dayfly.files")

# After so many server errors or failed connections in a row, the other names get no attempt.
ERRORS_MAX = 3

# A stop does not wait as long for a late answer as a running node does.
ANSWER_S = 60.0


class LastTry:
    """Implements `Duty`. `silent_s` returns for how long the running attempt has sent nothing."""

    def __init__(self, target: str, backlog: Backlog, silent_s: Callable[[], float]) -> None:
        self._target = target
        self._backlog = backlog
        self._silent_s = silent_s
        self._failed: set[str] = set()  # the names that have had their attempt
        self._errors = 0
        self._reason = ""

    def attempted(self, file: File, status: int, message: str, now_s: float, *, is_last: bool) -> None:
        """Note the end of an attempt. `is_last`: it has begun after the stop did."""
        if is_last:
            self._errors = self._errors + 1 if status >= 500 else 0
            if status == 504:
                self._errors = ERRORS_MAX  # Each further timeout would take as long.
        if file.record.key not in self._backlog.files or status == 200:
            self._failed.discard(name_of(file.record))
            return
        self._reason = message
        if is_last:
            self._failed.add(name_of(file.record))
        else:
            self._backlog.add(file, now_s)

    def step(self, now: Now) -> State:
        if not self._backlog.files:
            return State.DONE
        is_down = self._errors >= ERRORS_MAX or self._silent_s() >= ANSWER_S
        return State.STALLED if is_down or self._backlog.names <= self._failed else State.MOVING

    def log_wait(self) -> None:
        _log.warning(
            "the stop waits for a target to take its files; a signal or a kill loses them",
            target=self._target,
            files=len(self._backlog.files),
        )

    def log_end(self, *, has_waited: bool) -> None:
        if has_waited:
            # The target need not have them all: a file may have expired or been retracted.
            _log.info("no file waits for the target any more", target=self._target)

    def log_loss(self, reason: str) -> None:
        _log.error(
            "a target lacks files that no node will send it; send them again, and set --data-dir",
            target=self._target,
            files=len(self._backlog.files),
            reason=reason or self._reason or f"the target did not answer for {ANSWER_S:.0f} s",
        )
