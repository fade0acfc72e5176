"""`post_many` stores each record once, or says which records are unconfirmed."""

import json
import pickle

import pytest

from dayfly import AsyncClient, BadOption, Client, DayflyError, NodeRefused, NodeUnreachable
from node.admission.posts import NOTHING_STORED
from tests.api.nodes import lone_node
from tests.dayfly.client.mock_node import mock_node
from tests.dayfly.commands import dayfly
from tests.processes import free_port
from tests.relay import relay_to
from validator import RAW_BYTES_MAX

RECEIPT = b'{"status":201,"id":"a","result":"stored","time_stamp":1,"expires_at":2,"digest":"00"}\n'


@pytest.fixture(scope="module")
def node():
    with lone_node() as started:
        yield started.wait_ready()


@pytest.fixture
def batches_of_three(monkeypatch):
    monkeypatch.setattr("dayfly.client.record_batches.BATCH_RECORDS_MAX", 3)


def refusal(status, code, detail="why"):
    return json.dumps({"status": status, "code": code, "detail": detail}).encode() + b"\n"


def failure(kind, client, texts, **options):
    """Return the error of a call, as another process would get it."""
    with pytest.raises(kind) as caught:
        client.post_many(texts, **options)
    return pickle.loads(pickle.dumps(caught.value))  # noqa: S301


def confirmed(error):
    return [index for index, receipt in enumerate(error.receipts) if receipt is not None]


def stored(node, prefix):
    return [record.raw for record in Client(node.url).list(prefix=prefix)]


@pytest.mark.usefixtures("batches_of_three")
async def test_texts_and_options_arrive_and_the_receipts_are_in_order(node):
    class Markup(str):
        pass

    texts = ("a\nb\r\n", "\ufeffKüche\u2028", '{"raw": 1}', " ", "same", "same", Markup("<b>"))
    client = AsyncClient(node.url)
    receipts = await client.post_many(
        texts, prefix="all/", attributes={"title": "T"}, ttl="10m", wait=2, wait_s=0
    )
    assert [each.id for each in receipts] == sorted({each.id for each in receipts})
    for text, receipt in zip(texts, receipts, strict=True):
        record = await client.get(receipt.id)
        assert (record.id[:4], record.raw, record.attributes["title"]) == ("all/", text, "T")
        assert (receipt.expires_at - receipt.time_stamp, receipt.reach.ok) == (600_000, 1)


def test_wrong_arguments_are_refused_before_anything_is_sent():
    with mock_node() as mock:
        client = Client(mock.url)
        for wrong in ("ab", b"ab", {"a": "b"}, iter("ab"), {"a", "b"}, ["a", None]):
            assert str(failure(TypeError, client, wrong)).startswith("texts")
            assert str(failure(TypeError, client, ["a", "b"], ids=wrong)).startswith("ids")
        assert "ids has 0 items, but texts has 2" in str(failure(BadOption, client, ["a", "b"], ids=[]))
        with pytest.raises(UnicodeEncodeError, match=r"texts\[1000\]"):
            client.post_many(["a"] * 1000 + ["\udc80"])
        assert client.post_many([]) == []
        assert mock.requests == []


@pytest.mark.parametrize(("answer_s", "first"), [(3600, [100, 1000]), (0, [100] * 11)], ids=["fast", "thin"])
def test_a_batch_is_bounded_by_records_encoded_bytes_and_the_link(answer_s, first, monkeypatch):
    monkeypatch.setattr("dayfly.client.record_batches.ANSWER_S", answer_s)
    counts = []

    def answer(body):
        counts.append(len(body.splitlines()))
        return RECEIPT * counts[-1]

    with mock_node() as mock:
        mock.answer = answer
        Client(mock.url).post_many(["a"] * 1101 + ["a" * 300_000] + ["\0" * 20_000] * 3)
    assert counts == [*first, 1, 1, 2, 1]


@pytest.mark.usefixtures("batches_of_three")
def test_a_conflict_ends_the_call_after_its_batch(node):
    node.post("other", "taken/4")
    error = failure(NodeRefused, Client(node.url), [*"abcdefg"], ids=[*"0123456"], prefix="taken/")
    assert (error.status, error.code, confirmed(error)) == (409, "id-conflict", [0, 1, 2, 3, 5])
    assert "texts[4]" in str(error)
    assert stored(node, "taken/") == ["other", *"abcdf"]


@pytest.mark.usefixtures("batches_of_three")
@pytest.mark.parametrize(("size", "code"), [(0, "empty-field"), (RAW_BYTES_MAX + 1, "too-large")])
def test_a_text_that_no_node_can_take_does_not_hold_up_the_others(node, size, code):
    error = failure(NodeRefused, Client(node.url), ["a", "x" * size, *"bcd", "", "e"], prefix=f"{code}/")
    assert (error.code, confirmed(error)) == (code, [0, 2, 3, 4, 6])
    assert "texts[1]" in str(error)
    assert error.__notes__[0].startswith("5 of 7 texts are confirmed")
    assert stored(node, f"{code}/") == [*"abcde"]


@pytest.mark.usefixtures("batches_of_three")
def test_a_skipped_text_does_not_hide_what_has_ended_the_call(node):
    node.post("other", "hidden/4")
    texts = ["", "a", "b", "", *"cde"]
    error = failure(NodeRefused, Client(node.url), texts, ids=[*"0123456"], prefix="hidden/")
    assert (error.code, confirmed(error)) == ("id-conflict", [1, 2, 5])

    answers = [refusal(400, "empty-field") + RECEIPT * 2, b""]
    with mock_node() as mock:
        mock.answer = lambda body: answers.pop(0)
        error = failure(NodeUnreachable, Client(mock.url), texts)
    assert "also refused (empty-field): texts[0]" in str(error)
    assert error.__notes__[0].startswith("2 of 7 texts are confirmed")


@pytest.mark.parametrize("rest", [refusal(507, "store-full"), RECEIPT[:30]])
def test_a_conflict_counts_although_the_next_node_does_not_know_it(node, rest):
    with mock_node() as mock:
        mock.answer = lambda body: refusal(409, "id-conflict") + rest
        assert "(id-conflict): texts[0]" in str(failure(DayflyError, Client(mock.url), ["a", "b"]))
        error = failure(NodeRefused, Client(mock.url, node.url), ["a", "b"])
    assert (error.code, confirmed(error)) == ("id-conflict", [1])


@pytest.mark.parametrize("rest", [refusal(507, "not-durable"), b"", RECEIPT[:30], b"{}", RECEIPT * 2])
def test_the_next_node_gets_the_same_ids_and_the_later_calls(node, rest):
    ids = []

    def answer(body):
        ids.extend(json.loads(line)["id"] for line in body.splitlines())
        return RECEIPT + rest

    with mock_node() as mock:
        mock.answer = answer
        client = Client(mock.url, node.url)
        assert [receipt.id for receipt in client.post_many(["a", "b"])] == ids
        client.post_many(["c"])
        assert len(mock.requests) == 1


def test_a_full_node_is_not_waited_for():
    with mock_node() as mock:
        mock.answer = lambda body: RECEIPT + refusal(507, "store-full") + refusal(507, "not-durable")
        error = failure(NodeRefused, Client(mock.url), [*"abc"])
        assert (error.is_uncertain, confirmed(error), len(mock.requests)) == (True, [0], 1)


def test_a_line_that_a_full_disk_has_kept_out_is_not_uncertain():
    with mock_node() as mock:
        mock.answer = lambda body: refusal(507, "not-durable", f"the disk is full; {NOTHING_STORED}")
        error = failure(NodeRefused, Client(mock.url), ["a"])
        assert (error.subcode, error.is_uncertain, error.is_local_trouble) == ("unchanged", False, True)


@pytest.mark.parametrize(("status", "code"), [(429, "too-many"), (503, "catching-up")])
def test_a_rate_limit_and_a_catch_up_are_waited_for_within_the_timeout(status, code, monkeypatch):
    with mock_node(status, {"retry-after": "20"}) as mock:
        mock.answer = lambda body: RECEIPT if mock.status == 200 else refusal(status, code)
        monkeypatch.setattr("dayfly.client.transport.sleep", lambda seconds: setattr(mock, "status", 200))
        assert failure(NodeRefused, Client(mock.url, timeout_s=19), ["a"]).code == code
        assert len(Client(mock.url).post_many(["a"])) == 1


def test_a_repeat_with_the_ids_of_the_error_stores_each_record_once(node):
    texts = [str(number) for number in range(100)]
    with relay_to(node.port) as relay:
        relay.cut_at(10_000)  # in the answer
        error = failure(NodeUnreachable, Client(relay.url), texts, prefix="cut/")
    assert error.receipts == [None] * 100
    receipts = Client(node.url).post_many(texts, ids=error.ids, prefix="cut/")
    assert {receipt.result for receipt in receipts} == {"exists"}
    assert stored(node, "cut/") == texts


@pytest.mark.heavy
@pytest.mark.usefixtures("batches_of_three")
def test_new_ids_get_the_prefix_of_the_token_also_in_a_repeat(tmp_path):
    key = str(tmp_path / "cluster.key")
    assert dayfly("keygen", "-o", key).code == 0
    with lone_node("--private", "--key-file", key, "--data-dir", str(tmp_path / "data")) as node:
        token = dayfly("token", "add", "till", "--post", "till/", "--node", node.url).out.strip()
        unsent = failure(NodeUnreachable, Client(str(free_port()), token=token), [*"abcd"])
        for ids in (None, unsent.ids):
            client = Client(node.url, token=token)
            assert [each.id[:5] for each in client.post_many([*"abcd"], ids=ids)] == ["till/"] * 4
        error = failure(NodeRefused, client, ["a", ""])
        assert [each.result for each in client.post_many(["a", "b"], ids=error.ids)] == ["exists", "stored"]
        assert failure(NodeRefused, client, ["a"], ids=["own"]).code == "forbidden"


def test_receipts_warn_of_an_isolated_node():
    with mock_node(200, {"dayfly-health": "isolated"}) as mock:
        mock.answer = lambda body: RECEIPT.replace(b"}", b',"warning":"ended"}')
        (receipt,) = Client(mock.url).post_many(["a"])
    assert receipt.warning.startswith(f"ended. {mock.url} has lost its peers")


@pytest.mark.heavy
def test_a_later_watch_does_not_take_the_burst_for_new(node):
    client = Client(node.url)
    client.post_many(["old"] * 1000, prefix="burst/")
    with client.watch(prefix="burst/") as watch:
        client.post("new", prefix="burst/")
        assert next(watch).raw == "new"
