"""Pass messages (events) between the parts of one node.

`publish` calls each listener directly, so a new record reaches peers and clients without a queue or a task
switch. Listeners are not async functions, so publishing never waits.
"""

from collections.abc import Callable, Sequence

import structlog
import trio

from eventbus.events import Event

Listener = Callable[[Sequence[Event]], None]
"""A callback that receives events. It must not publish new records, and must do slow work in its own task."""

_log = structlog.get_logger("dayfly.eventbus")


class EventBus:
    """Send messages (events) to all parts of the node that listen.

    Attributes:
        closed: set when the node shuts down.
    """

    def __init__(self) -> None:
        self._listeners: list[Listener] = []
        self.closed = trio.Event()

    def listen(self, listener: Listener) -> None:
        """Call `listener` with all events from now on, after the listeners that were added before."""
        self._listeners.append(listener)

    def publish(self, *events: Event) -> None:
        """Pass these events to each listener, all in one call. This never raises an error."""
        if events:
            for listener in self._listeners:
                try:
                    listener(events)
                except Exception:  # a bug must not end the request or the link that has brought a record
                    _log.exception("a part of the node failed to handle an event")
