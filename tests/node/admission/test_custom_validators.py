"""What becomes of the answer of a program's own validator."""

from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from node.admission.custom_validators import CustomValidators
from tests.node.admissions import T0, make
from validator import ACCEPT, Outcome, Verdict


def answering(name, answer):
    return SimpleNamespace(name=name, check=lambda record, wall_ms: answer)


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (ACCEPT, ""),
        (Verdict(Outcome.ACCEPT, "fine", "it is short"), ""),
        (Verdict(Outcome.REJECT, "long", "it is\nlong"), "refuses the record (long): it is long"),
        (Verdict(Outcome.IGNORE), "refuses the record: it gives no reason"),
        (True, "returned a bool; it must return ACCEPT or a Verdict"),
    ],
)
def test_a_record_passes_only_if_each_validator_accepts_it(answer, reason):
    custom = CustomValidators([answering("first", ACCEPT), answering("second", answer)])
    refusal = Verdict(Outcome.IGNORE, "invalid-record", f"the validator second {reason}")
    assert custom.check_posted(make("a"), T0) == (refusal if reason else ACCEPT)
    assert custom.check_posted(make(".media/a"), T0) == ACCEPT


def test_drops_of_relayed_records_are_logged_once_a_minute_without_the_reason():
    refusal = Verdict(Outcome.REJECT, "rude", "it says SECRET")
    custom = CustomValidators([answering("first", ACCEPT), answering("second", refusal)])
    with capture_logs() as lines:
        custom.check_posted(make("posted"), T0)  # Its client is told.
        for id, after_ms in (("a", 0), ("b", 1), ("c", 59_000), ("d", 60_000)):
            assert custom.check_relayed(make(id), T0 + after_ms).outcome is Outcome.IGNORE
    assert [(line["log_level"], line["validator"], line["id"], line["refusals"]) for line in lines] == [
        ("warning", "second", "a", 1),
        ("warning", "second", "d", 3),
    ]
    assert "SECRET" not in str(lines)
