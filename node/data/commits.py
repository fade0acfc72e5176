"""Bridge the journal's writer thread to trio. A commit wakes all waiters; cancelling one loses no write."""

from contextlib import suppress

import trio

from eventbus import Wakeup
from eventbus.log import Logger
from storage import Writer
from storage.journal.writer import DISK_ANSWER_S_MAX

_log = Logger("dayfly.journal")


class Commits:
    """Create it inside the event loop."""

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self._token = trio.lowlevel.current_trio_token()
        self._written = Wakeup()
        self._error = ""
        writer.on_change = self._notify
        self._notify()  # the journal may have failed before this object existed

    async def wait_until_saved(self, number: int) -> str:
        """Wait for a `Node.commit_number`. Return "" once it is durable, or else why it is not."""
        with trio.move_on_after(DISK_ANSWER_S_MAX):
            while self._writer.durable_seq < number and not self._writer.trouble:
                await self._written.wait()
        if self._writer.durable_seq >= number:
            return ""
        self._wake()  # needed because `_notify` is not called while the disk does not answer
        return self._writer.trouble or f"the disk has not answered for {DISK_ANSWER_S_MAX:.0f} s"

    def _notify(self) -> None:
        """Thread-safe."""
        with suppress(trio.RunFinishedError):  # the node has stopped
            self._token.run_sync_soon(self._wake, idempotent=True)

    def _wake(self) -> None:
        """Also logs when writes begin to fail and when they recover."""
        self._written.notify()
        before, self._error = self._error, self._writer.trouble
        if self._error and not before:
            _log.error(
                "the journal cannot be written, so new posts are refused; check the disk",
                reason=self._error,
            )
        elif before and not self._error:
            _log.info("the journal can be written again")
