"""Decide which records go to an MQTT broker, and which record a message of the broker becomes.

The topic is the id up to its last slash. The id and the expiry time travel with each message. So a record
that comes back is one that the cluster holds already, and nothing can go in circles.
"""

import math
import re
from collections import OrderedDict
from collections.abc import Mapping
from typing import NamedTuple

from node.bridges.inlet import NewRecord
from node.client import ReceivedRecord
from node.new_id import new_id
from validator import LABEL_NAMES, LIFE_S_MIN, RAW_BYTES_MAX
from validator.manifest import FILE_TYPE

CAME_IN_MAX = 100_000
"""How many ids of records from the broker the bridge remembers, so that it does not send them back.

It forgets an id when the record appears in the cluster.
"""

_ID, _END = "dayfly-id", "dayfly-expires-at"
_ATTRIBUTES = {f"dayfly-{name}": name for name in LABEL_NAMES if name != "ttl"}


class Incoming(NamedTuple):
    """A record that came from the broker, and when it expires, in Unix milliseconds."""

    record: NewRecord
    ends_ms: float


class MqttRules:
    """Turns MQTT messages into records, and decides which records a bridge sends to its broker.

    Args:
        name: marks the ids that the bridge generates, which look like `TOPIC/NAME-…`.
        ttl_ms: how long records live in the cluster.
    """

    def __init__(self, name: str, ttl_ms: int) -> None:
        self._mark = f"{name}-"
        self._own = re.compile(rf".*/{re.escape(self._mark)}[0-9a-z]{{26}}")
        self._ttl_ms = ttl_ms
        self._came_in = OrderedDict[str, bool]()

    def incoming(
        self, topic: str, payload: bytes, properties: Mapping[str, str], life_s: float, wall_ms: int
    ) -> Incoming:
        """Turn a message into a record. Raises ValueError if it cannot become one."""
        if len(payload) > RAW_BYTES_MAX:
            raise ValueError(f"it has more than {RAW_BYTES_MAX} bytes")
        try:
            raw = payload.decode()
        except UnicodeDecodeError:
            raise ValueError("it is not UTF-8") from None
        # A client that may write to one topic must not choose an id under another.
        id, end = properties.get(_ID, ""), properties.get(_END, "")
        if id.rpartition("/")[0] == topic:
            self._came_in[id[:256]] = True
            if len(self._came_in) > CAME_IN_MAX:
                self._came_in.popitem(last=False)
        else:
            id = f"{topic}/{self._mark}{new_id(wall_ms)}"
        attributes = {name: properties[key] for key, name in _ATTRIBUTES.items() if key in properties}
        ends_ms = min(wall_ms + life_s * 1000, int(end) if re.fullmatch("[0-9]{1,15}", end) else math.inf)
        return Incoming({"id": id, "raw": raw, "attributes": attributes}, ends_ms)

    def living(self, batch: list[Incoming], wall_ms: int) -> dict[int, NewRecord]:
        """Return the unexpired records by their index in `batch`. Cut each TTL to the time that is left."""
        records: dict[int, NewRecord] = {}
        for place, (record, ends_ms) in enumerate(batch):
            if ends_ms > wall_ms:
                life_ms = max(ends_ms - wall_ms, LIFE_S_MIN * 1000)
                records[place] = record | {"ttl": int(life_ms // 1000)} if life_ms < self._ttl_ms else record
        return records

    def goes_out(self, record: ReceivedRecord) -> bool:
        """Return whether to send a record to the broker. Files and records from that broker are not sent."""
        came_in = self._came_in.pop(record.id, False) or self._own.fullmatch(record.id)
        return not came_in and record.attributes.get("type") != FILE_TYPE


def properties_of(record: ReceivedRecord) -> list[tuple[str, str]]:
    """Return the user properties of the message for a record. Raises ValueError if MQTT cannot carry it."""
    properties = [
        (key, record.attributes[name]) for key, name in _ATTRIBUTES.items() if name in record.attributes
    ]
    properties += [(_ID, record.id), (_END, str(record.expires_at))]
    # mosquitto ends the connection for such messages, each time that they are sent again.
    if record.id.count("/") > 200:
        raise ValueError("its topic has more than 200 levels")
    points = [ord(character) for _, text in properties if not text.isascii() for character in text]
    if any(0xFDD0 <= point <= 0xFDEF or point == 0xFEFF or point & 0xFFFE == 0xFFFE for point in points):
        raise ValueError("its id or an attribute has a character that MQTT does not allow")
    return properties
