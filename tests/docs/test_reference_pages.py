"""The examples in the references of checks, ntfy, NATS and the other integrations print what they show."""

import base64
import hmac
import re

import pytest

from dayfly import Client
from tests.dayfly.bridges.nats_servers import nats_servers
from tests.dayfly.commands import ENVIRONMENT
from tests.dayfly.terminals import in_terminal
from tests.docs.pages import closed_cluster, examples, open_cluster
from tests.foreign import need
from tests.processes import ROOT, free_port, wait_until
from tests.programs import hook, running

pytestmark = pytest.mark.heavy

# These parts of an output differ from run to run.
VARYING = [
    "…",
    r"\b\d{10}(?:\d{3})?\b",  # Unix time
    r"\w{3} \d\d \w{3} [\d:]{8} UTC",
    r"\bIY\w{10}\b",  # the id of a value or an ntfy message
    r"\b01\w{24}\b",  # a generated id
    r"\b0s +24h\b",  # the age of a record, and the time that it has left
    r"(?<=@)[0-9a-f]{16}",  # the digest in the id of a webhook
    r"(?<=v1,)\S+",  # the signature of a webhook
]


def blocks(name, language, replaced):
    """Return a page's blocks of one language. Each key of `replaced` becomes its value."""
    text = (ROOT / f"docs/reference/{name}.md").read_text()
    for old, new in replaced.items():
        text = text.replace(old, new)
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


def pattern_of(shown):
    """Return a pattern for an output. The page may wrap its lines."""
    fixed_parts = re.split("|".join(VARYING), shown)
    return r"(?s)\s*" + ".*?".join(r"\s*".join(map(re.escape, part.split())) for part in fixed_parts) + r"\s*"


def commands_in(console):
    return examples(f"```console\n{console}```")[0].code


def output_in(console):
    return re.sub(r"^\$ .*\n", "", console, flags=re.MULTILINE)


def assert_prints_what_it_shows(console, machine):
    """Type a block on a terminal of 80 columns, and return its last exit code. Variables are kept."""
    script = f"cd; stty cols 80; . ~/.variables; set -a\n{commands_in(console)}"
    script += "code=$?; export -p > ~/.variables; exit $code"
    with in_terminal(["/usr/bin/env", "bash", "-c", script], ENVIRONMENT | machine.environment) as terminal:
        code = terminal.finish()
        printed = re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]", "", terminal.shown)
    assert re.fullmatch(pattern_of(output_in(console)), printed), f"{console}\n{printed}"
    return code


@pytest.fixture
def nas(tmp_path):
    with open_cluster(tmp_path, "nas") as (machine,):
        yield machine


def test_the_examples_of_checks_print_what_they_show(tmp_path):
    with closed_cluster(tmp_path, "nas") as (nas,):
        consoles = blocks("checks", "console", {":8080": f":{nas.port}"})
        assert [assert_prints_what_it_shows(console, nas) for console in consoles] == [0] * 5
        assert '"resumed":1' in nas.type('curl -u ":$token" -X DELETE "$api/pauses/jobs/"')
        query = "cron=30+2+*+*+1-5&tz=Europe/Berlin"
        defined = nas.type(f'curl -u ":$token" -X PUT -d "no export" "$api/series/jobs/export?{query}"')
        assert '"cron":"30 2 * * 1-5"' in defined


def test_the_examples_of_ntfy_print_what_they_show(nas):
    need("jq")
    consoles = blocks("ntfy", "console", {"HOST/": f"{nas.url}/", ":8080": f":{nas.port}"})
    assert [assert_prints_what_it_shows(console, nas) for console in consoles] == [0] * 5


def test_the_examples_of_lines_webhooks_redis_and_mqtt_print_what_they_show(nas):
    need("openssl", "redis-cli", "mosquitto_sub")
    redis, broker = free_port(), free_port()
    nas.restart_with(f"redis = {redis}")
    places = {"$ redis-cli": f"$ redis-cli -p {redis}", "mosquitto_sub": f"mosquitto_sub -p {broker}"}
    lines, publish, subscribe = blocks("integrations", "console", places)
    assert assert_prints_what_it_shows(lines, nas) == 1
    assert assert_prints_what_it_shows(publish, nas) == 0

    with hook() as (url, requests):
        (watch,) = blocks("integrations", "sh", {"http://127.0.0.1:9000/hook": url})
        with nas.in_background(watch):
            wait_until(lambda: bool(requests), "the webhook has the record")
    headers, body = requests[0]
    (shown,) = blocks("integrations", "text", {})
    sent = [f"{name}: {headers[name]}" for name in re.findall(r"^([a-z-]+): ", shown, re.MULTILINE)]
    assert re.fullmatch(pattern_of(shown), "\n".join([*sent, body.decode()]))
    key = base64.b64decode((nas.home / "hook.secret").read_text().removeprefix("whsec_"))
    signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
    assert (
        headers["webhook-signature"] == f"v1,{base64.b64encode(hmac.digest(key, signed, 'sha256')).decode()}"
    )

    (nas.home / "mosquitto.conf").write_text(
        f"listener {broker} 127.0.0.1\nallow_anonymous true\nlog_type subscribe\n"
    )
    with (
        running("mosquitto", "-c", nas.home / "mosquitto.conf", port=broker) as mosquitto,
        nas.in_background(commands_in(subscribe)) as subscriber,
    ):
        mosquitto.wait_for("home/#")
        nas.type("dayfly set home/lamp on --title Hall")
        with nas.in_background(f"dayfly bridge mqtt://127.0.0.1:{broker} --topic 'home/#' --since all"):
            subscriber.wait_for("dayfly-expires-at")
        assert re.fullmatch(pattern_of(output_in(subscribe)), subscriber.log.read_text())


def test_the_nats_bridge_says_what_its_page_shows(nas, tmp_path):
    with nats_servers(tmp_path) as servers:
        places = {"nats://localhost": servers.url, "localhost:4222": servers.hosts}
        (console,) = blocks("nats", "console", places)
        assert assert_prints_what_it_shows(console, nas) == 1

        waiting, skipped = blocks("nats", "text", {})
        full, again = waiting.splitlines()
        servers.api(
            "STREAM.CREATE.ORDERS", name="ORDERS", subjects=["orders", "orders.>"], discard="new", max_msgs=3
        )
        client = Client(nas.url)
        with nas.in_background(commands_in(console)) as bridge:
            bridge.wait_for("Ctrl-C")
            for payload in (b"16", b"17", b""):
                servers.publish("orders.paid", payload)
            bridge.wait_for(skipped)
            client.post("2 lamps", id="orders/eu/17")
            bridge.wait_for(full.removesuffix("…"))
            servers.api("STREAM.PURGE.ORDERS")
            bridge.wait_for(again)
            wait_until(lambda: len(list(client.list(prefix="orders/paid/"))) == 2, "the messages are records")
        for record in client.list(prefix="orders/paid/"):
            assert re.fullmatch("orders/paid/nats-[0-9a-f]{26}", record.id)
