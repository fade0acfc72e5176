"""Synchronous publish/subscribe.

Listeners are called directly, so a new record reaches peers and clients without a queue or a task switch.
"""

from collections.abc import Callable, Sequence

import trio

from eventbus.events import Event
from eventbus.log import Logger

# Must not publish new records, and must do slow work in a task of its own.
Listener = Callable[[Sequence[Event]], None]

_log = Logger("dayfly.eventbus")


class EventBus:
    def __init__(self) -> None:
        self._listeners: list[Listener] = []
        self.closed = trio.Event()  # set at shutdown

    def listen(self, listener: Listener) -> None:
        """Listeners are called in the order in which they were added."""
        self._listeners.append(listener)

    def publish(self, *events: Event) -> None:
        """Pass all events to each listener in one call. Never raises."""
        if events:
            for listener in self._listeners:
                try:
                    listener(events)
                except Exception:  # a bug must not end the request or the link that brought a record
                    _log.exception("a part of the node failed to handle an event")
