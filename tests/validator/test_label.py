"""Test labels: the text that they become, what is refused, and what they change in a record."""

import re
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from validator import LABEL_BYTES_MAX, LABEL_NAMES, LabelError, Record, read_label, sign, write_label
from validator.hmac_sha256 import HmacSignature
from validator.label import label_error, label_ttl_ms

T0 = 1_700_000_000_000
DAY_MS = 86_400_000

OLD = {
    "9e462650c4ba58d12a4310e4ae84bab9b0456585f3963c0b8ce8dccd595fac50": (
        "greeting", "hello", sign("hello"), T0
    ),
    "b4318762a4d23c7d902b3f718ca4016ad19cde4ad174f21aa538a6892690c647": ("é🦔", "ü\x00\r\n", "f" * 128, 1),
    "52bfe749ab3fce8619f5876b5646f313f6aa516f45cc886c1c967d36eeec8a32": (
        "a" * 256, "x" * 70_000, "0" * 64, 2**63 - 1
    ),
}  # fmt: skip
"""Records without a label, with the digests that release 0.1.0 gives them."""

NEW = [
    ("hello", "tags: a,b\ntitle: Door\n", "ae361a8026d40944bef7add1db7c1e6d7f5e89e4668dcf706673ea637e6f6899"),
    ("hello", "ttl: 600\n", "0eaebf50cbc348b236688b3f7678f36c89e02a01215793561d04696a057012d6"),
    ("", "", "e3170dd8b75426ef3752b929b6ca755225db97b7087e1ddc802081359f654440"),
]

values = st.text(st.characters(exclude_categories=["Cc", "Cs"]), min_size=1, max_size=9).filter(
    lambda value: value == value.strip(" ")
)


@pytest.mark.parametrize("digest", OLD)
def test_the_digest_of_a_record_without_a_label_never_changes(digest: str) -> None:
    """Otherwise nodes of different releases would exchange the same records for ever."""
    assert Record.of(*OLD[digest]).digest.hex() == digest


@pytest.mark.parametrize(("raw", "label", "digest"), NEW, ids=["label", "own ttl", "tombstone"])
def test_all_nodes_compute_the_same_digest(raw: str, label: str, digest: str) -> None:
    """The digest does not depend on how long records live in the cluster, but the place in the order does."""
    records = [Record.of("a", raw, sign(raw), T0, label, ttl_ms) for ttl_ms in (DAY_MS, 2 * DAY_MS)]
    assert [record.digest.hex() for record in records] == [digest] * 2
    assert [record.time_stamp for record in records] == [T0] * 2
    ttl_ms = 600_000 if "ttl" in label else DAY_MS
    assert records[0].ends_at(DAY_MS) == T0 + ttl_ms


@pytest.mark.heavy
@given(st.dictionaries(st.sampled_from([name for name in LABEL_NAMES if name != "ttl"]), values))
def test_a_label_can_be_read_back(attributes: dict[str, str]) -> None:
    """A label that a client may send is one that nodes accept from each other."""
    label = write_label(attributes)
    assert read_label(label) == attributes
    assert not label or label_error(label) == ""


def test_a_ttl_is_read_only_from_its_own_line() -> None:
    """The pattern is that of 0.11.0. Releases that disagreed on a TTL would disagree on a record's key."""
    released, rng = re.compile(r"(?:^|\n)ttl: ([1-9][0-9]{0,8})\n"), Random(0)
    parts = ["ttl: ", "ttl: 60\n", "ttl: 700\n", "title: ", "set ", "t", "0", "9", "\n", "\r", "\u2028"]
    for _ in range(5_000):
        label = "".join(rng.choices(parts, k=rng.randrange(6)))
        found = released.search(label)
        assert label_ttl_ms(label) == (found and int(found[1]) * 1000), label


@pytest.mark.parametrize(
    ("attributes", "words"),
    [
        ({"colour": "red"}, "there is no attribute 'colour'; use title, priority, tags"),
        ({"title": ""}, "title is empty"),
        ({"title": " x"}, "begins or ends with a space"),
        ({"tags": "a\nttl: 5"}, "tags contains a control character"),
        ({"ttl": "9"}, "ttl is not a whole number of seconds from 10"),
        ({"ttl": "0600"}, "ttl is not a whole number"),
        ({"title": "é" * 1021}, f"together they may have {LABEL_BYTES_MAX} bytes"),
    ],
)
def test_a_bad_attribute_is_named(attributes: dict[str, str], words: str) -> None:
    with pytest.raises(LabelError, match=words):
        write_label(attributes)


@pytest.mark.parametrize(
    "label",
    ["\n", "a", "a: b", "a:b\n", "a: \n", "A: b\n", "A: b\na: b\n", "a: b\na: c\n", "b: a\na: b\n"],
)
def test_only_one_text_is_the_label_of_some_attributes(label: str) -> None:
    """Otherwise the same record could have several digests."""
    assert label_error(label)


def test_a_later_release_can_know_more_attributes() -> None:
    """Nodes pass on what they do not know. Only clients of this release cannot use it."""
    assert label_error("mood: good\n") == ""


def test_openssl_signs_labels_and_tombstones_too() -> None:
    """The expected values were made with openssl, as docs/reference/setup.md shows."""
    validator = HmacSignature([bytes(range(32))])
    labelled = "345f9390e56b5767550f54a712a57a3576f2499a32a25082a954d1961c71c664"
    assert validator.sign("alerts/door", "the door is open", "title: Door\n") == labelled
    tombstone = "9221688e35bde5fec25e4e304d17c52512079af6559b59d2dc506805febf1542"
    assert validator.sign("alerts/door", "") == tombstone


def test_nobody_can_put_another_title_on_a_signed_text() -> None:
    validator = HmacSignature([bytes(32)])
    signature = validator.sign("a", "hello", "title: Door\n")
    verdicts = [
        validator.check(Record.of("a", "hello", signature, T0, label), T0).code
        for label in ("title: Door\n", "title: Gate\n", "")
    ]
    assert verdicts == ["", "bad-signature", "bad-signature"]
