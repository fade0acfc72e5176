"""Test the event bus, and the pacer with which its listeners send many records together."""

from collections.abc import Sequence

import pytest
import trio
from structlog.testing import capture_logs
from trio.testing import MockClock, wait_all_tasks_blocked

from eventbus import Event, EventBus, Pacer, PeerDown, PeerUp, RecordExpired, RecordStored, RecordSuperseded
from eventbus.pacer import BUSY_S
from validator import Record

RECORD = Record.of("a", "b", "c", 1)
EVENTS = (
    RecordStored(1, RECORD, ""),
    RecordSuperseded(RECORD, RECORD),
    RecordExpired(RECORD),
    PeerUp("ff", "amber"),
    PeerDown("ff", "amber", "gone"),
)


def test_listeners_get_new_events_at_once_and_in_order() -> None:
    """No event loop is needed. Events that were published together arrive together."""
    bus, heard = EventBus(), list[tuple[str, Sequence[Event]]]()
    bus.listen(lambda events: heard.append(("early", events)))
    bus.publish(EVENTS[0])
    bus.listen(lambda events: heard.append(("late", events)))
    bus.publish()
    bus.publish(*EVENTS[1:])
    assert heard == [("early", EVENTS[:1]), ("early", EVENTS[1:]), ("late", EVENTS[1:])]


@pytest.mark.part_fails
def test_a_bug_in_a_listener_harms_neither_the_publisher_nor_other_listeners() -> None:
    def fail(events: Sequence[Event]) -> None:
        raise RuntimeError

    bus, heard = EventBus(), list[Event]()
    bus.listen(fail)
    bus.listen(heard.extend)
    with capture_logs() as logs:
        bus.publish(*EVENTS)
    assert (heard, len(logs)) == ([*EVENTS], 1)
    assert bus.guard.failures == {"core": 1}


@pytest.mark.part_fails
async def test_a_failed_task_runs_again_after_growing_pauses(autojump_clock):
    guard, started_s = EventBus().guard, []

    async def task():
        started_s.append(trio.current_time())
        if len(started_s) < 9:
            raise RuntimeError
        return "done"

    with capture_logs():
        assert await guard.restarting("files", task) == "done"
    assert started_s == [0, 1, 3, 7, 15, 31, 63, 123, 183]
    assert guard.failures == {"files": 8}


@pytest.mark.parametrize("event", EVENTS)
def test_an_event_cannot_be_changed(event: Event) -> None:
    """All listeners get the same object, so none of them may change it."""
    with pytest.raises(AttributeError):
        setattr(event, event.__struct_fields__[0], None)


@pytest.mark.parametrize("pause_s", [0.0, 1.0])
async def test_a_pacer_works_at_once_only_when_idle(
    pause_s: float, mock_clock: MockClock, nursery: trio.Nursery
) -> None:
    """Of many notifications, the first works at once. All others cause one more call, after the pause."""
    worked_s: list[float] = []

    def work() -> float:
        worked_s.append(trio.current_time())
        return pause_s

    pacer = Pacer(work)
    nursery.start_soon(pacer.run)
    for _ in range(10):
        pacer.notify()
    assert worked_s == [0]
    await wait_all_tasks_blocked()
    mock_clock.jump(pause_s)
    await wait_all_tasks_blocked()
    assert worked_s == [0, pause_s]
    mock_clock.jump(pause_s + 2 * BUSY_S)
    pacer.notify()
    assert len(worked_s) == 3


@pytest.mark.parametrize(
    ("pause_s", "later_s", "is_idle"),
    [(0, BUSY_S / 2, False), (0, BUSY_S, True), (1, 0.5, False), (1, 1, False), (1, 1 + BUSY_S, True)],
)
async def test_a_pacer_is_idle_a_moment_after_its_pause(pause_s, later_s, is_idle, mock_clock):
    worked_s = []
    pacer = Pacer(lambda: worked_s.append(trio.current_time()) or pause_s)
    pacer.notify()
    mock_clock.jump(later_s)
    pacer.notify()
    assert worked_s == ([0, later_s] if is_idle else [0])
