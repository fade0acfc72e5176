"""Share the cluster's disk space for files between the messages of one command.

- A video is sent only if the qualities of those before it would still fit. If originals took all the space,
  none of them could finish.
- With `--retract-finished`, a file is retracted after its message is acknowledged. Before that, each refusal
  by the broker would cost an encoding.
- A renewed message is at the queue's end, behind messages that may need the space of its file. With
  `--retract-finished`, that file is retracted when a message waits for space. Until then it is still encoded.
- A file stays while a message in hand follows it. Messages in the hands of other commands are unknown here.
  If such a message loses its file, it sends the object again.

After a restart, the files of renewed messages are unknown, and stay until their messages are completed. A
video stays until it expires if the command is killed between the acknowledgement and the retraction. So does
the old version of an object that changed between two deliveries.
"""

import threading
import time
from collections.abc import Callable, Generator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from dayfly.bridges.encoder.intake import Intake
from dayfly.bridges.encoder.messages import DeadLetter
from dayfly.client import Client, DayflyError, NodeRefused
from dayfly.client.http.policy import Patience
from dayfly.client.progress import RECONNECT_S
from dayfly.client.transfer import file_path
from dayfly.client.transport import keep_trying
from node.delivery.failure import Failure

# In a short queue, the copy of a renewed message comes back within this time, and needs its file again.
_COMES_BACK_S: Final = 3.0


@dataclass(eq=False)
class Share:
    """The part of the disk budget that one message uses.

    Attributes:
        path: the message's `file_path`.
        returned: set when the message has gone back to the broker. Its thread may run a little longer.
        file_id: the file of the cluster that the message follows; empty if there is none yet.
        unencoded: the size of that file while its qualities need space, or None if the message waits without
            a file. It is 0 before the message has looked for its file, and once the qualities are stored.
            It is also 0 if they did not fit: they may never fit, and space for them would hold up all others.
    """

    path: str
    returned: threading.Event
    file_id: str = ""
    unencoded: int | None = 0


class DiskBudget:
    """Admits videos while the cluster has disk space for them, and retracts those that are finished.

    Threads may share it. Its methods raise the errors of `Intake`.

    Attributes:
        advice: says why finished videos keep their space, if the user can change that. Otherwise it is empty.
    """

    def __init__(self, client: Client, report: Callable[[str], None], *, retracts: bool) -> None:
        self.advice = ""
        self._client = client
        self._report = report
        self._retracts = retracts
        self._shares: set[Share] = set()
        self._renewed_at_s: dict[str, float] = {}  # by `file_path`
        self._refused: set[str] = set()  # those of these paths whose last lookup in the bucket has failed
        self._lock = threading.Lock()

    @contextmanager
    def share(self, path: str, returned: threading.Event) -> Generator[Share]:
        """Count a message as being in hand."""
        share = Share(path, returned)
        self._shares.add(share)
        self._renewed_at_s.pop(path, None)
        try:
            yield share
        finally:
            self._shares.remove(share)

    def admit(self, intake: Intake, share: Share, size: int) -> None:
        """Count a video that is about to be sent, or raise NoRoom."""
        with self._lock:
            others = [each.unencoded for each in self._shares.copy() if each is not share]
            # Retracting the files of renewed messages is cheaper than qualities that do not fit.
            if set(self._renewed_at_s) - self._refused:
                others.append(0)
            intake.check_room(size, [each for each in others if each is not None])
            share.unencoded = size

    def release(self, share: Share) -> None:
        """Retract the file of a message that is completed and acknowledged."""
        # Of two messages that end at once, at least one sees that the other has let go.
        file_id, share.file_id = share.file_id, ""
        if self._retracts:
            self._retract(file_id)

    def note_renewed(self, path: str) -> None:
        if self._retracts:
            self._renewed_at_s[path] = time.monotonic()

    def retract_renewed(self, intake: Intake) -> None:
        """Retract the files of the messages that were renewed, and have not come back."""
        with self._lock:
            self._refused.clear()
            for path, at_s in self._renewed_at_s.copy().items():
                # The thread of an earlier delivery may still be sending the object.
                has_thread = any(each.path == path for each in self._shares.copy())
                if has_thread or time.monotonic() < at_s + _COMES_BACK_S:
                    continue
                try:
                    if file := intake.file_of(intake.find(path)):
                        self._retract(file.id)
                except DeadLetter:
                    pass
                except Failure:  # The bucket may refuse only this object, which must not hold up the others.
                    self._refused.add(path)
                    continue
                self._renewed_at_s.pop(path, None)

    def _retract(self, file_id: str) -> None:
        """Retract exactly this file, unless a message in hand follows it. Waits during an outage."""

        def attempt() -> None:
            if any(each.file_id == file_id and not each.returned.is_set() for each in self._shares.copy()):
                return
            try:
                with self._client.ask("DELETE", f"{file_path(file_id)}?exact=1", repeatable=True) as response:
                    response.read()
            except NodeRefused as refused:
                if refused.code != "is-a-name":  # The file is gone already, and a later version has its name.
                    raise

        try:
            keep_trying(attempt, Patience.ENDLESS, pauses_s=RECONNECT_S)
        except DayflyError as error:
            self.advice = f"finished videos keep their room, because --retract-finished has failed: {error}"
            self._report(self.advice)
        else:
            self.advice = ""
