"""Which recipients Apprise's process begins before its deadline."""

from types import SimpleNamespace

import pytest

from node.apps.alerts.notify.recipients import Tracker


@pytest.mark.parametrize(("answer_s", "served"), [(0.1, "abcd"), (8, "abc"), (10, "ab"), (14, "a")])
def test_no_recipient_is_begun_whose_answer_would_come_too_late(answer_s, served):
    """It would have the message, count as late, and get a duplicate."""
    left_s = 25.5
    service = SimpleNamespace(
        overflow_mode="upstream", is_delivered=lambda *_: False, mark_delivered=lambda *_: None
    )
    tracker = Tracker(())
    tracker.watch(service, lambda: left_s, is_smtp=False)
    for name in "abcd":
        if not service.is_delivered(name):
            assert tracker.timeout_s(15) > answer_s
            left_s -= answer_s
            service.mark_delivered(name)
    outcome = tracker.outcome()
    assert set(outcome["served"]) == set(map(repr, served))
    assert set(outcome["late"]) == {repr(name) for name in "abcd" if name not in served}
