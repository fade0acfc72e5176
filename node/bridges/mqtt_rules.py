"""Convert MQTT messages to records, and decide which records are sent to an MQTT broker.

The record `a/b/c` gets the MQTT topic `a/b`. Each message includes the record's id and expiry time. So if the
broker sends a record back, the cluster recognizes the duplicate, and no endless loop starts.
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
    """Turns MQTT messages into records, and decides which records are sent to the MQTT broker.

    Args:
        name: becomes part of each record id that this class generates: `TOPIC/NAME-…`.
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
        """Convert an MQTT message to a record. Raises ValueError if the payload is too long or not UTF-8."""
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
        """Return the records in `batch` that have not expired, with their positions in `batch` as keys.

        The `ttl` of each record is reduced to its remaining lifetime.
        """
        records: dict[int, NewRecord] = {}
        for place, (record, ends_ms) in enumerate(batch):
            if ends_ms > wall_ms:
                life_ms = max(ends_ms - wall_ms, LIFE_S_MIN * 1000)
                records[place] = record | {"ttl": int(life_ms // 1000)} if life_ms < self._ttl_ms else record
        return records

    def goes_out(self, record: ReceivedRecord) -> bool:
        """Return whether to publish a record over MQTT: not if it is a file or came from the same broker."""
        came_in = self._came_in.pop(record.id, False) or self._own.fullmatch(record.id)
        return not came_in and record.attributes.get("type") != FILE_TYPE


def properties_of(record: ReceivedRecord) -> list[tuple[str, str]]:
    """Return a record's id, expiry time and attributes as MQTT user properties (name-value pairs).

    Raises ValueError if the id or an attribute is not allowed in MQTT.
    """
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
