"""When posts are pending, and when they count as lost."""

import pytest

from cluster.engine.unsent import Unsent, UnsentNote
from validator import FUTURE_MS_MAX

TTL = 100_000
SLEEP = TTL // 2  # Any longer time without a comparison is a sleep.
FIRST, LAST = 1_000_000, 1_000_100
END = FIRST + TTL


def pending(*, had_outage, is_only_watched=False, ttl_ms=TTL):
    """Return a linked node with two pending posts, at `FIRST` and `LAST`."""
    peers = [] if had_outage else ["peer"]
    unsent = Unsent(peers, ttl_ms, lambda: is_only_watched)
    unsent.posted(FIRST, FIRST)
    peers[:] = ["peer"]
    unsent.posted(LAST, LAST)
    return unsent


def lost():
    unsent = pending(had_outage=True)
    unsent.update(END)
    return unsent


def span(unsent):
    return unsent.first_ms, unsent.last_ms


@pytest.mark.parametrize(
    ("posts", "expected"), [((LAST, LAST + 1), (FIRST, LAST + 1)), ((FIRST - 1, FIRST), (FIRST - 1, LAST))]
)
def test_a_post_widens_the_span(posts, expected):
    unsent = pending(had_outage=False)
    unsent.posted(*posts)
    assert span(unsent) == expected


@pytest.mark.parametrize(
    ("had_outage", "lower_ms", "upper_ms", "agrees", "expected"),
    [
        pytest.param(True, FIRST, LAST + 1, True, (0, 0), id="agreement on all"),
        pytest.param(True, FIRST, LAST, True, (LAST, LAST), id="agreement on the first"),
        pytest.param(True, 0, FIRST, True, (FIRST, LAST), id="agreement on earlier records"),
        pytest.param(True, FIRST + 1, LAST + 1, True, (FIRST, LAST), id="agreement on later records"),
        pytest.param(True, FIRST, LAST + 1, False, (FIRST, LAST), id="no agreement"),
        pytest.param(False, 0, LAST + 1, False, (FIRST, LAST), id="a backlog"),
        pytest.param(False, FIRST + 1, LAST + 1, False, (FIRST + 1, LAST), id="a backlog gets old"),
        pytest.param(False, LAST + 1, LAST + 1, True, (FIRST, LAST), id="an empty window"),
    ],
)
def test_a_comparison_shrinks_the_span(had_outage, lower_ms, upper_ms, agrees, expected):
    unsent = pending(had_outage=had_outage)
    unsent.compared(lower_ms, upper_ms, LAST, agrees=agrees)
    assert span(unsent) == expected


@pytest.mark.parametrize(("upper_ms", "lost_ms"), [(FIRST, FIRST), (FIRST + 1, 0)])
def test_only_an_agreement_on_the_first_post_ends_an_outage(upper_ms, lost_ms):
    unsent = pending(had_outage=True)
    unsent.compared(0, upper_ms, LAST, agrees=True)
    unsent.update(LAST + TTL)
    assert unsent.lost_ms == lost_ms


@pytest.mark.parametrize(("wall_ms", "expected"), [(END - 1, (0, 0)), (END, (FIRST, LAST))])
def test_there_is_no_agreement_on_an_expired_post(wall_ms, expected):
    unsent = pending(had_outage=False)
    unsent.compared(0, 0, FIRST + SLEEP, agrees=False)
    unsent.compared(FIRST, LAST + 1, wall_ms, agrees=True)
    assert span(unsent) == expected


@pytest.mark.parametrize(
    ("had_outage", "is_only_watched", "wall_ms", "lost_ms", "dismissed_ms", "expected"),
    [
        (True, False, END - 1, 0, 0, (FIRST, LAST)),
        (True, False, END, FIRST, 0, (0, 0)),
        (False, False, END, 0, 0, (FIRST, LAST)),
        (True, True, END, 0, FIRST, (0, 0)),
    ],
)
def test_a_loss_begins_when_the_first_post_expires_after_an_outage(
    had_outage, is_only_watched, wall_ms, lost_ms, dismissed_ms, expected
):
    unsent = pending(had_outage=had_outage, is_only_watched=is_only_watched)
    for _ in range(2):
        unsent.update(wall_ms)
        assert (unsent.lost_ms, unsent.dismissed_ms, span(unsent)) == (lost_ms, dismissed_ms, expected)


@pytest.mark.parametrize(("links_left", "lost_ms"), [(1, 0), (0, FIRST)])
def test_only_the_end_of_the_last_link_is_an_outage(links_left, lost_ms):
    peers = ["one", "other"]
    unsent = Unsent(peers, TTL, lambda: False)
    unsent.posted(FIRST, LAST)
    del peers[links_left:]
    unsent.link_down()
    unsent.update(END)
    assert unsent.lost_ms == lost_ms


@pytest.mark.parametrize(("ttl_ms", "sleep_ms"), [(15_000, 10_000), (TTL, SLEEP), (86_400_000, 60_000)])
@pytest.mark.parametrize(("more_ms", "lost_ms"), [(0, 0), (1, FIRST)])
def test_a_long_time_without_a_comparison_is_an_outage(ttl_ms, sleep_ms, more_ms, lost_ms):
    unsent = pending(had_outage=False, ttl_ms=ttl_ms)
    unsent.compared(0, LAST, LAST, agrees=False)
    unsent.compared(0, LAST, LAST + sleep_ms + more_ms, agrees=False)
    unsent.update(FIRST + ttl_ms)
    assert unsent.lost_ms == lost_ms


def test_an_agreement_after_a_sleep_comes_too_late_for_an_expired_post():
    unsent = pending(had_outage=False)
    unsent.compared(LAST + 1, END, END, agrees=True)
    assert unsent.note == UnsentNote(0, FIRST, END + TTL)


@pytest.mark.parametrize(("after_ms", "lost_ms"), [(TTL - 1, FIRST), (TTL, 0)])
def test_a_loss_ends_one_ttl_after_the_next_link(after_ms, lost_ms):
    unsent, linked_ms = lost(), END + 10 * TTL
    for wall_ms in (linked_ms, linked_ms + 1):
        unsent.compared(0, wall_ms, wall_ms, agrees=True)
    unsent.update(linked_ms + after_ms)
    assert unsent.note == UnsentNote(0, lost_ms, linked_ms + TTL if lost_ms else 0)


def test_more_lost_posts_prolong_a_loss_and_keep_its_time():
    unsent = Unsent([], TTL, lambda: False)
    unsent.restore(UnsentNote(FIRST, lost_ms=5, ends_ms=END + 1), LAST)
    unsent.update(END)
    assert unsent.note == UnsentNote(0, lost_ms=5, ends_ms=0)


@pytest.mark.parametrize(
    ("first_ms", "newest_ms", "expected"),
    [(FIRST, LAST, (FIRST, LAST)), (FIRST, 0, (FIRST, FIRST)), (0, LAST, (0, 0))],
)
def test_a_restart_keeps_the_note_and_is_an_outage(first_ms, newest_ms, expected):
    unsent, note = Unsent(["peer"], TTL, lambda: False), UnsentNote(first_ms, 5, END + 1)
    unsent.restore(note, newest_ms)
    assert (unsent.note, span(unsent)) == (note, expected)
    assert unsent.is_pending_before(LAST, LAST) is bool(first_ms)


@pytest.mark.parametrize(
    ("had_outage", "time_ms", "wall_ms", "expected"),
    [
        (True, FIRST + 1, END - 1, True),
        (False, FIRST + 1, END - 1, False),
        (True, FIRST, END - 1, False),
        (True, FIRST + 1, END, False),
    ],
)
def test_a_comparison_reaches_back_only_for_a_post_that_it_can_save(had_outage, time_ms, wall_ms, expected):
    assert pending(had_outage=had_outage).is_pending_before(time_ms, wall_ms) is expected


@pytest.mark.parametrize(
    ("first_ms", "wall_ms", "expected"), [(5, 10, (5, 10 + FUTURE_MS_MAX)), (LAST, LAST, (FIRST, LAST))]
)
def test_the_span_follows_new_time_stamps(first_ms, wall_ms, expected):
    unsent = pending(had_outage=True)
    unsent.restamped(first_ms, wall_ms)
    assert span(unsent) == expected


@pytest.mark.parametrize(
    ("from_ms", "to_ms", "lost_ms"),
    [
        pytest.param(LAST, LAST + TTL, FIRST, id="it ends the latest post"),
        pytest.param(LAST, LAST + TTL - 1, 0, id="the latest post lives on"),
        pytest.param(LAST + TTL // 2 - 1, 9 * END, FIRST, id="in the first half of its life"),
        pytest.param(LAST + TTL // 2, 9 * END, 0, id="in the second half"),
    ],
)
def test_a_corrected_clock_loses_young_posts_despite_an_agreement(from_ms, to_ms, lost_ms):
    unsent = pending(had_outage=False)
    unsent.compared(0, LAST + 1, LAST, agrees=True)
    unsent.clock_corrected(from_ms, to_ms)
    assert (unsent.lost_ms, span(unsent)) == (lost_ms, (0, 0))


@pytest.mark.parametrize(("earlier_ms", "lost_ms"), [(0, END), (5, 5), (END + 1, END)])
def test_the_loss_by_a_correction_leaves_out_expired_posts_and_only_reaches_further_back(earlier_ms, lost_ms):
    unsent = Unsent(["peer"], TTL, lambda: False)
    unsent.restore(UnsentNote(lost_ms=earlier_ms), 0)
    unsent.posted(FIRST, END + TTL)
    unsent.compared(0, 9 * END, FIRST, agrees=True)
    unsent.clock_corrected(END + TTL, 9 * END)
    assert unsent.lost_ms == lost_ms


def test_a_node_without_posts_has_nothing_to_lose():
    unsent = Unsent([], TTL, lambda: False)
    unsent.restamped(FIRST, LAST)
    unsent.compared(0, LAST, LAST, agrees=False)
    unsent.clock_corrected(0, END)  # It has booted in 1970.
    assert unsent.note == UnsentNote()


def test_a_correction_loses_each_post_once():
    unsent = pending(had_outage=False)
    unsent.clock_corrected(LAST, 9 * END)
    unsent.dismiss()
    unsent.clock_corrected(LAST, 9 * END)
    assert unsent.lost_ms == 0
    unsent.posted(LAST + 1, LAST + 1)
    unsent.clock_corrected(LAST + 1, 9 * END)
    assert unsent.lost_ms == LAST + 1
