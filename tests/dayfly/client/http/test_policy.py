"""The one rule for a failed request, and that requests, transfers and bridges follow it."""

import io
from hashlib import sha256
from types import SimpleNamespace

import pytest

from dayfly.client import Client, NodeRefused, NodeUnreachable, exchange
from dayfly.client.files.download import write_file
from dayfly.client.http.policy import Patience, Step, decide, place_in_line
from dayfly.client.request import CertificateChanged
from dayfly.client.transfer import FileTransfer
from tests.api.nodes import lone_node
from tests.dayfly.client.mock_node import mock_node


@pytest.fixture(scope="module")
def node():
    with lone_node() as started:
        yield started.wait_ready()


@pytest.mark.parametrize(
    ("error", "goes_on", "least"),
    [
        (NodeRefused(400, "bad-id"), False, None),
        (NodeRefused(401, "auth-required"), False, None),
        (NodeRefused(421, "bad-host"), True, None),
        (CertificateChanged(), True, None),
        (NodeRefused(503, "catching-up"), True, Patience.STARTUP),
        (NodeRefused(429), True, Patience.RATE_LIMIT),
        (NodeRefused(521), True, Patience.OUTAGE),
        (NodeUnreachable(), True, Patience.OUTAGE),
        (NodeRefused(507, "store-full"), True, Patience.ENDLESS),
        (NodeRefused(503, "old-peer"), False, Patience.ENDLESS),
    ],
)
def test_who_goes_on_and_who_waits(error, goes_on, least):
    assert (decide(error, Patience.STARTUP, has_next=True) is Step.NEXT) == goes_on
    waiting = [patience for patience in Patience if decide(error, patience, has_next=False) is Step.WAIT]
    assert waiting == [patience for patience in Patience if least and patience >= least]


@pytest.mark.parametrize("error", [NodeUnreachable(), NodeRefused(500, "internal"), NodeRefused(502)])
def test_what_may_have_run_is_not_repeated_without_an_id(error):
    assert decide(error, Patience.ENDLESS, has_next=True, may_repeat=False) is Step.RAISE


@pytest.mark.parametrize("status", [408, 429, 500, 521])
@pytest.mark.usefixtures("patient_probes")
def test_all_calls_pass_a_proxy_in_trouble(node, status):
    with mock_node(status) as proxy:
        calls = [
            lambda client: client.post("x", id=f"post/{status}"),
            lambda client: client.get(f"post/{status}"),
            lambda client: client.send(io.BytesIO(b"x"), id=f"file/{status}"),
            lambda client: client.fetch(f"file/{status}", io.BytesIO()),
        ]
        for call in calls:
            proxy.requests.clear()
            assert call(Client(proxy.url, node.url)).id.endswith(f"/{status}")
            assert proxy.requests


@pytest.mark.heavy
@pytest.mark.usefixtures("patient_probes")
def test_a_listing_repeats_a_page_on_its_busy_node(node, monkeypatch):
    """The second address stands for a node that would not know the cursor."""
    monkeypatch.setattr("dayfly.client.listing.LISTING_LIMIT", 1)
    ids = [node.post("x", f"busy/{number}")["id"] for number in range(3)]
    refusals = iter([False, True, True, False, True, False])

    def send(address, *request, send=exchange.send_unchecked):
        if "/v1/records?" in str(request) and next(refusals):
            raise NodeRefused(503, "busy", "try again soon")
        return send(address, *request)

    monkeypatch.setattr(exchange, "send_unchecked", send)
    with mock_node() as other:
        pages = Client(node.url, other.url).pages(prefix="busy/")
        assert [record.id for page in pages for record in page.records] == ids
        assert other.requests == []


def test_only_a_read_waits_for_a_busy_node():
    busy = NodeRefused(503, "busy")
    assert decide(busy, Patience.STARTUP, has_next=False, is_read=True) is Step.WAIT
    assert decide(busy, Patience.STARTUP, has_next=False) is Step.RAISE


@pytest.mark.heavy
def test_a_transfer_obeys_retry_after(monkeypatch):
    monkeypatch.setattr("dayfly.client.transfer.STALL_S", 1.6)
    with mock_node(429, {"retry-after": "10"}) as proxy, pytest.raises(NodeRefused):
        Client(proxy.url).fetch("a", io.BytesIO())
    assert len(proxy.requests) <= 2  # The second is the last try, at the time limit.


def test_a_call_waits_in_line_at_its_crowded_nodes_in_turn():
    crowded, missing = NodeRefused(429, "too-many"), NodeRefused(404, "not-found")
    both = {"a": crowded, "b": crowded}
    assert [place_in_line(both, rounds, 20) for rounds in (1, 2, 3, 4)] == [{}, {"a": 4}, {"b": 8}, {"a": 10}]
    assert place_in_line({"a": missing, "b": crowded}, 2, 10) == {"b": 4}
    assert place_in_line({"a": crowded}, 2, 10) == {"a": 10}
    assert place_in_line({"a": missing}, 2, 10) == {}


def test_a_wait_in_line_leaves_time_to_ask_the_other_nodes_again():
    errors = {"a": NodeUnreachable("it restarts"), "b": NodeRefused(503, "busy")}
    assert place_in_line(errors, 9, 10) == {"b": 5}


def test_a_download_waits_in_line_at_the_node_to_which_it_is_redirected():
    with mock_node(429) as crowded, mock_node(307, {"location": f"{crowded.url}/v1/files/a"}) as first:

        def serve_if_in_line(_):
            crowded.status = 200 if "wait=" in crowded.prefer else 429
            return b"x"

        crowded.answer = serve_if_in_line
        file = SimpleNamespace(id="a", size=1, sha256=sha256(b"x").hexdigest())
        stream = io.BytesIO()
        write_file(FileTransfer(Client(first.url).addresses, 75, None), file, stream)
        assert (stream.getvalue(), len(crowded.requests)) == (b"x", 3)


def test_a_redirected_download_returns_to_a_node_that_has_crashed_while_it_waited_in_line(monkeypatch):
    monkeypatch.setattr("dayfly.client.files.download._SILENT_S", 0)
    monkeypatch.setattr("dayfly.client.transfer.sleep", lambda _: None)
    real_send = exchange.send_unchecked
    with mock_node(429) as crowded, mock_node(307, {"location": f"{crowded.url}/v1/files/a"}) as first:

        def crash_if_in_line(address, *request):
            if address.node == crowded.url and "wait=" in request[-1]["prefer"]:
                crowded.status = 200
                raise NodeUnreachable("it has crashed")
            return real_send(address, *request)

        monkeypatch.setattr(exchange, "send_unchecked", crash_if_in_line)
        crowded.answer = lambda _: b"x"
        file = SimpleNamespace(id="a", size=1, sha256=sha256(b"x").hexdigest(), nodes=[])
        stream = io.BytesIO()
        write_file(FileTransfer(Client(first.url).addresses, 75, None), file, stream)
        assert stream.getvalue() == b"x"
