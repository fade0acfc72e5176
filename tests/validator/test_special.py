"""The table that opens `validator/special.py` is what its functions do."""

import re

import pytest

from node.inputs.priority import PRIORITIES, priority_level
from validator import Record, special
from validator.manifest import FILE_TYPE
from validator.series import HELD_PREFIX, NOTIFY_PREFIX, PLAN_PREFIX, START_PREFIX


def record(id="a/1", raw="text", label=""):
    return Record.of(id, raw, "", 1, label)


EXAMPLES = {
    "ordinary": [record(), record("a~1"), record(label="tags: door\ntitle: planned: 5\n")],
    "priority 4 or 5": [record(label="priority: high\n"), record(label="click: a\npriority: 5\ntitle: b\n")],
    "file": [record(label=f"type: {FILE_TYPE}\n")],
    "tombstone": [record(raw=""), record(f"{PLAN_PREFIX}a~1", raw="")],
    "notice": [record(label="tags: db,command-failed\n"), record(label="tags: node-down\n")],
    "plan": [record(f"{PLAN_PREFIX}a")],
    "copy of a plan": [record(f"{PLAN_PREFIX}a~1")],
    "message of a plan": [record(label="planned: 5\n")],
    "start of a run": [record(f"{START_PREFIX}a")],
    "note of forwarding": [record(f"{NOTIFY_PREFIX}a")],
    "paused failure": [record(f"{HELD_PREFIX}a")],
    "other reserved id": [record(".media/a")],
}
COLUMNS = {
    "pinned": special.is_pinned,
    "reserve": special.may_use_reserve,
    "alarm": special.may_be_alarm,
    "own waits": special.own_may_wait,
    "relayed waits": special.relayed_may_wait,
    "bulk": special.is_bulk,
    "urgent": special.is_urgent,
    "judged": special.is_judged_when_relayed,
}
HEADER, *ROWS = (re.split(r" {2,}", line.strip()) for line in special.__doc__.split("\n\n")[1].splitlines())


def test_the_table_has_every_kind_and_every_column():
    assert HEADER[1:] == list(COLUMNS)
    assert [row[0] for row in ROWS] == list(EXAMPLES)


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row[0])
def test_each_kind_is_treated_as_its_row_says(row):
    for example in EXAMPLES[row[0]]:
        assert ["yes" if applies(example) else "-" for applies in COLUMNS.values()] == row[1:]
        assert special.is_bulk(example) or special.is_pinned(example)


@pytest.mark.parametrize("text", [*PRIORITIES, *"123456", "urgent", "HIGH", "45", "higher"])
def test_a_priority_is_read_as_destinations_read_it(text):
    assert special.is_urgent(record(label=f"priority: {text}\n")) == (priority_level(text) in (4, 5))
    assert not special.is_urgent(record(label=f"title: priority: {text}\n"))
