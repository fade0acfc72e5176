"""In-process events of a node, and the primitives for waking their consumers.

The bus keeps no history. A consumer that needs old records reads the store.
"""

from eventbus.bus import EventBus
from eventbus.events import (
    Event,
    PeerDown,
    PeerUp,
    RecordExpired,
    RecordLost,
    RecordRetracted,
    RecordStored,
    RecordSuperseded,
)
from eventbus.pacer import Pacer
from eventbus.wakeup import Wakeup

__all__ = [
    "Event",
    "EventBus",
    "Pacer",
    "PeerDown",
    "PeerUp",
    "RecordExpired",
    "RecordLost",
    "RecordRetracted",
    "RecordStored",
    "RecordSuperseded",
    "Wakeup",
]
