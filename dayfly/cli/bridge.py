"""`dayfly bridge`."""

import re
import socket
from functools import partial
from hashlib import sha256
from importlib.util import find_spec
from itertools import combinations, zip_longest
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import unquote, urlsplit

import click

from dayfly.cli.clock import now_ms
from dayfly.cli.options import node_options
from dayfly.cli.watch import since_option, state_option
from node.client import BadOption, Client
from node.client.request import secret_option
from node.inputs.names import UNSAFE
from node.settings.certificates import trusting
from node.terminal import EXIT_REFUSED, EXIT_USAGE, end, tell

if TYPE_CHECKING:
    from dayfly.bridges.mqtt import Broker

FILTER_BYTES_MAX = 1024

_FILTER = re.compile(r"(([^/+#]*|\+)/)*([^/+#]*|[+#])")


@click.command()
@click.argument("url", metavar="mqtt://[USER@]HOST[:PORT]")
@click.option(
    "--topic",
    "topics",
    multiple=True,
    required=True,
    metavar="FILTER",
    help="Topics to forward, such as 'alerts/#'. Repeat the option for more.",
)
@click.option("--in", "only_in", is_flag=True, help="Carry only from the broker to Dayfly.")
@click.option("--out", "only_out", is_flag=True, help="Carry only from Dayfly to the broker.")
@click.option(
    "--broker-password",
    "password",
    envvar="DAYFLY_BROKER_PASSWORD",
    default="",
    metavar="SECRET",
    help="Password of USER. file:PATH reads it from a file.  [DAYFLY_BROKER_PASSWORD]",
)
@click.option("--broker-ca", metavar="FILE", help="For mqtts://: trust the certificates in this PEM file.")
@click.option(
    "--name",
    default="mqtt",
    metavar="WORD",
    help="Name that marks records from this broker. Must differ for each broker.  [default: mqtt]",
)
@click.option(
    "--client-id",
    default="",
    metavar="ID",
    help="MQTT client id, for which the broker keeps messages. Default: made from host name and options.",
)
@since_option
@state_option
@node_options
def bridge(
    url: str,
    topics: tuple[str, ...],
    only_in: bool,
    only_out: bool,
    password: str,
    broker_ca: str | None,
    name: str,
    client_id: str,
    since: str,
    state: Path | None,
    client: Client,
) -> None:
    """Carry records to an MQTT broker, and its messages to all nodes.

    \b
    dayfly bridge mqtt://localhost --topic 'alerts/#' --state mqtt.json
    dayfly bridge mqtts://anna@broker.example --topic 'sensors/+' --in

    A message on alerts/door becomes a record whose id begins with alerts/door/, and the other way round. The
    broker must speak MQTT 5. With --state, a restart of the bridge loses no record.
    """
    _check(topics, name)
    from dayfly.bridges.mqtt import MqttBridge
    from dayfly.bridges.mqtt_rules import MqttRules, feed_prefix
    from dayfly.bridges.sink import BridgeError
    from dayfly.cli.watch_run import run_watch
    from node.delivery.sink import Sink

    receives = only_in or not only_out
    sends = only_out or not only_in
    who = (
        socket.gethostname(),
        [address.node for address in client.addresses],
        sorted(topics),
        receives,
        sends,
    )
    broker = _broker(
        url, password, broker_ca, client_id or f"dayfly-{sha256(repr(who).encode()).hexdigest()[:16]}"
    )
    rules = MqttRules(name, client.show("/v1/node")["limits"]["ttl_ms"])
    mqtt = MqttBridge(broker, topics, rules, now_ms, tell)
    try:
        mqtt.connect(receives=receives)
    except BridgeError as error:
        end(str(error), EXIT_REFUSED)
    ways = " and ".join(way for way, is_used in (("from", receives), ("to", sends)) if is_used)
    tell(f"carrying {', '.join(topics)} {ways} {broker.host}:{broker.port}; Ctrl-C stops")
    if not sends:
        mqtt.carry_in(client)
    prefix = feed_prefix(topics)
    run_watch(client, since, prefix, state, Sink(mqtt.send), beside=partial(mqtt.carry_in, client))


def _check(topics: tuple[str, ...], name: str) -> None:
    from dayfly.bridges.mqtt_rules import unshared

    for topic in topics:
        if len(topic.encode(errors="replace")) > FILTER_BYTES_MAX:
            raise BadOption(f"--topic: a filter can have at most {FILTER_BYTES_MAX} bytes")
        is_half_shared = unshared(topic).partition("/")[0] == "$share"
        if not topic or UNSAFE.search(topic) or is_half_shared or not _FILTER.fullmatch(topic):
            raise BadOption(
                f"--topic: {topic!r} is not valid; write for example 'alerts/#', 'rooms/+/door' or "
                "'$share/GROUP/alerts/#'"
            )
    for one, other in combinations(topics, 2):
        if _overlap(unshared(one), unshared(other)):
            raise BadOption(
                f"--topic: {one!r} and {other!r} overlap, so messages would come twice; change one"
            )
    if not re.fullmatch(r"\w{1,32}", name):
        raise BadOption(f"--name: {name[:40]!r} is not valid; use up to 32 letters and digits")
    if find_spec("paho") is None:
        end(
            "the bridge needs the extra [mqtt]; install it in a clone with: pipx install --force '.[mqtt]'",
            EXIT_USAGE,
        )


def _overlap(one: str, other: str) -> bool:
    """Return whether some MQTT topic matches both topic filters."""
    if one.startswith("$") != other.startswith("$"):  # no wildcard matches a leading $
        return False
    for levels in zip_longest(one.split("/"), other.split("/")):
        if "#" in levels:
            return True
        if None in levels or ("+" not in levels and levels[0] != levels[1]):
            return False
    return True


def _broker(url: str, password: str, ca: str | None, client_id: str) -> "Broker":
    from dayfly.bridges.mqtt import Broker

    try:
        parts = urlsplit(url)
        port = parts.port or (8883 if parts.scheme == "mqtts" else 1883)
        if parts.scheme not in ("mqtt", "mqtts") or not parts.hostname or parts.path.strip("/"):
            raise ValueError
    except ValueError:
        raise BadOption(
            "this is not the address of a broker; write mqtt://HOST or mqtts://USER@HOST"
        ) from None
    if parts.password is not None or (password and not parts.username):
        raise BadOption("to log in, write mqtt://USER@HOST and --broker-password file:PATH")
    if ca is not None and parts.scheme != "mqtts":
        raise BadOption("--broker-ca works only with mqtts://")
    try:
        tls = trusting(ca) if parts.scheme == "mqtts" else None
    except ValueError as error:
        raise BadOption(f"--broker-ca: {error}") from None
    password = password and secret_option("--broker-password", password, keep_spaces=True)
    return Broker(parts.hostname, port, tls, unquote(parts.username or ""), password, client_id)
