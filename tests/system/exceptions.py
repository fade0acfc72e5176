"""Exceptions to plant in a node's process, as its `prepare`."""

from eventbus import RecordStored
from node.apps.files.files import Files
from node.apps.media.jobs import JobScheduler
from node.apps.values.values import Values


def _fail(*_):
    raise RuntimeError("planted")


def in_videos():
    JobScheduler.poll = _fail  # It is first called when a job exists.


def in_files():
    Files._learn = _fail


def in_values():
    on_events = Values._on_events

    def fail_for_22(values, events):
        if any(isinstance(event, RecordStored) and event.record.raw == "22" for event in events):
            _fail()
        on_events(values, events)

    Values._on_events = fail_for_22


def in_hooks_of_values():
    Values.newest = Values.newest_ms = _fail
    Values.is_shared = lambda values, record: True  # Otherwise a listing would not call `newest`.
