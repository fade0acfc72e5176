"""A program's validators judge what clients post, and nothing that nodes need."""

import json
import runpy
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

from dayfly import ACCEPT, Client, NodeRefused, Outcome, Verdict, run_node
from node.admission import Admission
from node.admission.custom_validators import CustomValidators
from tests.node.admissions import PEER, T0, TTL_MS, Replica, make, wire
from tests.processes import ROOT, wait_until
from validator import Record, sign
from validator.series import NOTICE_TAGS

OnlyJson = runpy.run_path(str(ROOT / "docs/examples/only_json.py"))["OnlyJson"]


class Faulty:
    name = "faulty"

    def check(self, record, wall_ms):
        if record.raw == "1":
            raise KeyError("secret")
        odd = Verdict(Outcome.IGNORE, "store-full", "two\r\nlines \ud800 €")
        return {"2": True, "3": odd}.get(record.raw, ACCEPT)


def validated(**settings):
    return run_node(validators=[OnlyJson(), Faulty()], **settings)


@pytest.fixture
def node():
    with validated() as running:
        yield running


def refusal(call, *arguments, **options):
    with pytest.raises(NodeRefused) as caught:
        call(*arguments, **options)
    assert (caught.value.status, caught.value.code) == (400, "invalid-record")
    return str(caught.value)


def test_no_tag_or_route_gets_a_post_past_it(node):
    client = Client(node.url)
    client.define("jobs/a", "1h")
    for tag in NOTICE_TAGS:
        assert "not JSON" in refusal(client.post, "no", attributes={"tags": tag})
        assert "not JSON" in refusal(client.set, "jobs/a", "no", attributes={"tags": tag})
        assert "not JSON" in refusal(client.schedule, "no", delay="1m", attributes={"tags": tag})
    original = json.dumps({"id": "a", "raw": "3", "signature": sign("3")})
    for path, body in (("/topic", "3"), ("/topic?delay=1m", "3"), ("/postNewData", original)):
        with pytest.raises(HTTPError, match="400") as caught:
            urlopen(node.url + path, body.encode())  # noqa: S310
        with caught.value as answer:
            assert "two  lines" in f"{answer.headers}{answer.read()}"
    assert list(client.list()) == []


def test_a_fault_refuses_only_that_record(node, caplog):
    client = Client(node.url)
    assert "faulty failed on this record (KeyError);" in refusal(client.post, "1")
    assert "KeyError: 'secret'" in caplog.text
    assert "returned a bool" in refusal(client.post, "2")
    assert "(store-full): two  lines" in refusal(client.post, "3")
    assert client.post("4").result == "stored"


def test_records_of_a_peer_are_judged_but_the_peer_is_not_blamed():
    replica, custom = Replica(), CustomValidators([OnlyJson(), Faulty()])
    admission = Admission(replica.store, replica.chain, replica.bus, TTL_MS, custom=custom)
    notices = [Record.of(tag, "no", sign("no"), T0, f"tags: {tag}\n") for tag in NOTICE_TAGS]
    good = [make("a", "{}"), make("b", ""), make(".later/c", "no"), *notices]
    admitted = admission.admit([wire(each) for each in (make("x", "1"), make("y", "no"), *good)], PEER, T0)
    assert (admitted.rejected, len(admitted.ignored)) == (0, 2)
    assert set(replica.records()) == set(good)


@pytest.mark.heavy
def test_alerts_and_retractions_pass_and_reach_a_later_node(node):
    client = Client(node.url)
    client.expect("jobs/late", "10s", "it is late")
    client.expect("jobs/a", "1h", failure="it failed")
    client.report("jobs/a")
    client.retract(client.post("{}", id="gone").id)
    wait_until(lambda: "it is late" in [record.raw for record in client.list()], "the alarm", 60)
    with validated(join=node.peer) as later:
        texts = {record.raw for record in Client(later.url).list()}
        assert texts == {"it is late", "it failed", "jobs/a reports again"}
        with pytest.raises(NodeRefused, match="retracted"):
            Client(later.url).post("{}", id="gone")


@pytest.mark.heavy
@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_a_node_with_other_validators_cannot_join(node, host):
    other = run_node(join=node.peer.replace("127.0.0.1", host), join_timeout=5)
    with pytest.raises(OSError, match=r"rules for records differ: .*only-json"), other:
        pass


@pytest.mark.heavy
def test_records_from_before_the_validator_stay_and_do_not_spread(tmp_path):
    with run_node(data_dir=tmp_path) as node:
        Client(node.url).post("no")
        Client(node.url).post("{}")
    with validated(data_dir=tmp_path) as node, validated(join=node.peer) as later:
        assert [record.raw for record in Client(node.url).list()] == ["no", "{}"]
        assert [record.raw for record in Client(later.url).list()] == ["{}"]
