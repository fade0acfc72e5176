"""Test how validators are chained, and the MD5 check.

A chain runs the cheap checks first and stops at the first one that refuses the record.
"""

from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.vectors import MD5_TWINS, MD5_TWINS_SIGNATURE, README_RAW, README_SIGNATURE
from validator import ACCEPT, Md5Signature, Outcome, Record, ValidatorChain, Verdict, default_chain, sign

T0 = 1_800_000_000_000
TTL_MS = 1000


class Recording:
    """A validator that counts how often it was asked."""

    def __init__(self, name: str, verdict: Verdict) -> None:
        self.name = name
        self.verdict = verdict
        self.asked = 0

    def check(self, record: Record, wall_ms: int) -> Verdict:
        self.asked += 1
        return self.verdict


IGNORE = Verdict(Outcome.IGNORE, "expired", "over")
REJECT = Verdict(Outcome.REJECT, "bad-id", "no")
RECORD = Record.of("a", "b", sign("b"), T0)


@pytest.mark.parametrize("failure", [IGNORE, REJECT])
def test_the_chain_stops_at_the_first_failure(failure: Verdict) -> None:
    """An expensive check does not run if a cheap one has already refused the record."""
    first, second, third = Recording("a", ACCEPT), Recording("b", failure), Recording("c", REJECT)
    assert ValidatorChain((first, second, third)).check(RECORD, T0) is failure
    assert (first.asked, second.asked, third.asked) == (1, 1, 0)


def test_a_record_passes_when_all_agree() -> None:
    several = [Recording(n, ACCEPT) for n in "abc"]
    assert ValidatorChain(several).check(RECORD, T0) is ACCEPT
    assert [v.asked for v in several] == [1, 1, 1]
    assert ValidatorChain(()).check(RECORD, T0) is ACCEPT


def test_a_chain_names_its_validators_in_order() -> None:
    """Peers compare these names. The same checks in another order are a different chain."""
    assert ValidatorChain((Recording("x", ACCEPT), Recording("y", ACCEPT))).name == "x+y"
    assert default_chain(TTL_MS).name == "size+time+md5"


@pytest.mark.parametrize(
    ("record", "wall_ms", "code"),
    [
        (Record.of("", "b", "wrong", 0), T0, "empty-field"),
        (Record.of("a", "b", "wrong", 0), T0, "expired"),
        (Record.of("a", "b", "wrong", T0), T0, "bad-signature"),
        (RECORD, T0, ""),
    ],
)
def test_the_default_chain_asks_size_then_time_then_md5(record: Record, wall_ms: int, code: str) -> None:
    """If a record has several faults, the chain reports the one that is cheapest to find. It computes hashes
    last.
    """
    assert default_chain(TTL_MS).check(record, wall_ms).code == code


@pytest.mark.parametrize("change", [str.lower, str.upper, str.title, str.swapcase])
def test_a_signature_may_be_written_in_any_case(change: Callable[[str], str]) -> None:
    """The legacy program ignored the case of the hex digits, so Dayfly does too."""
    assert Md5Signature().check(Record.of("a", README_RAW, change(README_SIGNATURE), T0), T0) is ACCEPT


@pytest.mark.parametrize(
    "signature",
    [
        "0" * 32,
        README_SIGNATURE[:-1],
        README_SIGNATURE + "0",
        " " + README_SIGNATURE,
        README_SIGNATURE + " ",
        README_SIGNATURE + "\n",
        "0x" + README_SIGNATURE,
        README_SIGNATURE.replace("f", "\N{LATIN SMALL LETTER LONG S}"),
        README_SIGNATURE.translate({ord("0") + d: 0xFF10 + d for d in range(10)}),
    ],
)
def test_only_the_32_hex_digits_themselves_pass(signature: str) -> None:
    """Spaces, prefixes and characters that only look like digits are refused."""
    verdict = Md5Signature().check(Record.of("a", README_RAW, signature, T0), T0)
    assert (verdict.outcome, verdict.code) == (Outcome.REJECT, "bad-signature")


@pytest.mark.heavy
@given(st.text(st.characters(exclude_categories=["Cs"]), min_size=1), st.data())
def test_a_signature_passes_until_one_digit_is_changed(raw: str, data: st.DataObject) -> None:
    good = sign(raw)
    place = data.draw(st.integers(0, 31))
    other = data.draw(st.sampled_from([d for d in "0123456789abcdef" if d != good[place]]))
    assert Md5Signature().check(Record.of("a", raw, good, T0), T0) is ACCEPT
    damaged = good[:place] + other + good[place + 1 :]
    assert Md5Signature().check(Record.of("a", raw, damaged, T0), T0).code == "bad-signature"


def test_md5_accepts_two_texts_with_the_same_hash() -> None:
    """MD5 has collisions: two different texts can have the same signature. This test shows that the check
    accepts both.
    """
    for raw in MD5_TWINS:
        assert Md5Signature().check(Record.of("a", raw, MD5_TWINS_SIGNATURE, T0), T0) is ACCEPT
