"""An exception in an application's hook is counted, and causes neither a loss nor a false success."""

import pytest

from eventbus import RecordRetracted
from node.admission import PostedRecord, PostResult
from node.admission.hooks import AdmissionHooks
from storage import StoreLimits
from tests.node.admissions import T0, Replica, make

pytestmark = pytest.mark.part_fails


def failing_in(hook, **settings):
    replica, hooks = Replica(**settings), AdmissionHooks()
    setattr(hooks, hook, lambda *_: 1 / 0)
    replica.admission.add_hooks(hooks, "toys")
    return replica


def test_the_records_of_a_peer_pass_a_filter_that_fails():
    replica = failing_in("filter_incoming")
    replica.take(make("a"))
    assert replica.records() == [make("a")]
    assert replica.bus.guard.failures == {"toys": 1}


def test_only_the_value_whose_order_is_unknown_is_refused():
    replica = failing_in("newest_ms")
    posts = [PostedRecord("22", "home/1", attributes={"series": "heat"}), PostedRecord("hello", "plain")]
    value, plain = replica.admission.submit_many(posts, T0)
    assert value.verdict.code == "internal"
    assert "internal error in its toys; nothing was stored" in value.verdict.reason
    assert replica.records() == [plain.record]
    assert replica.bus.guard.failures == {"toys": 1}


def test_a_retraction_is_still_published():
    replica = failing_in("on_retracted")
    replica.post("a")
    assert replica.admission.retract("a", None, T0).result is PostResult.STORED
    assert len(replica.heard(RecordRetracted)) == 1
    assert replica.bus.guard.failures == {"toys": 1}


@pytest.mark.parametrize(("hook", "code"), [("alarm_part", "store-full"), ("on_no_room", "internal")])
def test_a_full_store_says_whether_the_applications_have_seen_the_record(hook, code):
    """The scheduler acknowledges a report after `store-full`, because its `on_no_room` has kept it."""
    replica = failing_in(hook, limits=StoreLimits(records_max=160))
    for number in range(160):
        replica.post_any(str(number))
    assert replica.admission.store_own("report", "ok", "title: a\n", T0, T0).verdict.code == code
    assert set(replica.bus.guard.failures) == {"toys"}
