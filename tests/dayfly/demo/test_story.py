"""The events that a demo reports. Each change is reported once."""

from dataclasses import replace

import pytest

from dayfly.demo.story import Event, State, Story
from node.schema.records import ReceivedRecord
from tests.dayfly.demo.sample_plan import AMBER, BIRCH, PLAN


def told(events: list[Event]) -> list[tuple[str, str]]:
    """Return the node and the kind of each event."""
    return [(e.node, e.event) for e in events]


@pytest.fixture
def story() -> Story:
    """Return a story with two running nodes that were already reported."""
    made = Story(PLAN)
    made.update([AMBER, BIRCH])
    return made


def test_the_ready_line_waits_for_all_and_comes_once() -> None:
    """The demo is ready only when the last node is connected. It says so once."""
    story = Story(PLAN)
    assert ("demo", "ready") not in told(story.update([AMBER, replace(BIRCH, peers=0)]))
    assert ("demo", "ready") not in told(story.update([AMBER, replace(BIRCH, state=State.CATCHING_UP)]))
    assert ("demo", "ready") in told(story.update([AMBER, BIRCH]))
    assert story.update([AMBER, BIRCH]) == []


def test_the_ready_line_waits_until_each_node_would_be_missed() -> None:
    story, amber = Story(replace(PLAN, down_after="10s")), replace(AMBER, watches=1)
    assert ("demo", "ready") not in told(story.update([amber, BIRCH]))
    assert ("demo", "ready") in told(story.update([amber, replace(BIRCH, watches=1)]))


def test_a_notice_is_told_once_and_not_if_it_is_from_an_earlier_demo() -> None:
    story = Story(PLAN, started_ms=5)
    series = {"series": "birch"}
    records = [ReceivedRecord(f"nodes/{ms}", "birch is down", "", ms, 9, "", 13, "", series) for ms in (4, 6)]
    assert [e.text for e in story.notices(records)] == ["notice under nodes/birch: birch is down"]
    assert story.notices(records) == []


def test_only_what_changed_is_told(story: Story) -> None:
    """A record that arrives at a node makes one event. If nothing changed, there is no event."""
    assert story.update([AMBER, BIRCH]) == []
    (event,) = story.update([AMBER, replace(BIRCH, records=1)])
    assert (event.node, event.text) == ("birch", "sees 1 of 1 other nodes, has 1 record, in sync")


def test_a_node_that_joined_counts(story: Story) -> None:
    """The demo says how many other nodes there are, not how many it has started."""
    (event,) = story.update([AMBER, replace(BIRCH, peers=2, members=3)])
    assert event.text == "sees 2 of 2 other nodes, has 0 records, in sync"


def test_a_direct_link_to_a_node_that_was_reached_through_another_is_told(story: Story) -> None:
    (far,) = story.update([AMBER, replace(BIRCH, peers=1, members=3)])
    assert far.text == "sees 2 of 2 other nodes (1 directly), has 0 records, in sync"
    (linked,) = story.update([AMBER, replace(BIRCH, peers=2, members=3)])
    assert (far.fields["peers"], linked.fields["peers"]) == (1, 2)


@pytest.mark.parametrize(
    ("state", "reason", "event", "text"),
    [
        (State.DEAD, "SIGKILL", "down", "died (SIGKILL); to start it again: again birch"),
        (State.STOPPED, "exit code 0", "down", "stopped; to start it again: again birch"),
        (State.SILENT, "", "silent", "does not answer (pid 12)"),
        (State.STARTING, "", "starting", "is starting again (pid 12)"),
    ],
)
def test_a_silent_node_is_told_once(story: Story, state: State, reason: str, event: str, text: str) -> None:
    """The demo says once why a node is gone. When the node returns, its full status is reported again."""
    gone = replace(BIRCH, state=state, reason=reason, peers=None, records=None, in_sync=None)
    assert [(e.event, e.text) for e in story.update([AMBER, gone])] == [(event, text)]
    assert story.update([AMBER, gone]) == []
    assert told(story.update([AMBER, BIRCH])) == [("birch", "up"), ("birch", "status")]


def test_lines_to_try_name_the_port_only_where_they_must() -> None:
    """With the default port, `post hello` is enough. With another port, the command needs `--node`."""
    assert PLAN.tries([AMBER, BIRCH])[2] == "./scripts/dayfly post hello"
    elsewhere = replace(AMBER, http_port=9000)
    assert PLAN.tries([elsewhere, BIRCH])[2] == "./scripts/dayfly post hello --node http://127.0.0.1:9000"
    after_login = replace(PLAN, has_other_node=True)
    assert after_login.tries([AMBER, BIRCH])[2] == "./scripts/dayfly post hello --node http://127.0.0.1:8080"


@pytest.mark.parametrize("links", ["open", "encrypted, key 0123456789abcdef"])
def test_the_opening_says_how_links_are_secured(links: str) -> None:
    """The first event of a demo says how links are secured, in its text and in its JSON."""
    plan = replace(PLAN, links=links)
    (opening,) = plan.opening()
    assert opening.text.endswith(f"\nlinks are {links}")
    assert opening.fields["links"] == links
    assert len(opening.text.splitlines()[0]) < 80
