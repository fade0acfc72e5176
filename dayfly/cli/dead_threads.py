"""End a bridge or an encoder that has lost a thread. It would run on idly, and never be restarted."""

import os
import threading
from typing import NoReturn

from node.process.terminal import EXIT_REFUSED, tell_lines


def end_with_any_thread() -> None:
    """From now on, an error that ends any thread also ends the process."""

    def end(death: threading.ExceptHookArgs) -> None:
        threading.__excepthook__(death)
        end_for(f"the thread {death.thread.name}" if death.thread else "a thread", death.exc_value)

    threading.excepthook = end


def end_for(part: str, error: BaseException | None) -> NoReturn:
    """Exit with 1 at once, from any thread. An orderly stop could wait for the dead part for ever.

    That loses nothing: the broker repeats what is unacknowledged, and a state file has only what is done.
    """
    try:
        tell_lines(f"{part} has died of {error!r:.300}, so the command ends; start it again")
    finally:
        os._exit(EXIT_REFUSED)
