"""paho, without the cases in which one message makes it reconnect and repeat that message for ever."""

import socket

from paho.mqtt import client as paho
from paho.mqtt import properties
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.reasoncodes import ReasonCode


class MqttClient(paho.Client):
    """Creating one changes paho for the whole process, which a bridge has to itself."""

    def __init__(self, client_id: str) -> None:
        super().__init__(CallbackAPIVersion.VERSION2, client_id, protocol=paho.MQTTv5, manual_ack=True)
        # Above `message_size_limit`, mosquitto puts 0x95 into a PUBACK, where the standard has no such code.
        for code, names in ReasonCode.names.items():
            for packets in names.values():
                if code >= 0x80 and PacketTypes.PUBACK not in packets:
                    packets.append(PacketTypes.PUBACK)
        properties.readUTF = _read_text
        self._replaced: socket.socket | None = None

    def replace_connection(self) -> None:
        """Connect anew, from a callback. Raises OSError.

        The old connection stays open until `close_replaced`, as a broker keeps less for an absent client.
        """
        if isinstance(old := self.socket(), socket.socket):
            self._replaced = socket.fromfd(old.fileno(), old.family, old.type)
        try:
            self.reconnect()
        except OSError:
            self.close_replaced()
            raise

    def close_replaced(self) -> bool:
        """Call this when the new connection is up or has failed. Return whether it replaces another."""
        replaced, self._replaced = self._replaced, None
        if replaced:
            replaced.close()
        return replaced is not None

    def forget_unacknowledged(self) -> None:
        """Call this in `on_connect`, so that paho does not send the messages of the last connection again."""
        with self._out_message_mutex:
            self._out_messages.clear()


# paho takes U+FEFF in a property for a malformed packet. MQTT 5 allows it (MQTT-1.5.4-3).
def _read_text(buffer: bytes | memoryview, maxlen: int) -> tuple[str, int]:
    end = 2 + int.from_bytes(buffer[:2])
    if end > maxlen:
        raise ValueError("a string is longer than its packet")
    return str(buffer[2:end], "utf-8"), end
