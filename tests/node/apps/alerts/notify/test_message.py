"""The message that stands for a record."""

import json

import pytest

from node.apps.alerts.notify.message import TEXT_CHARS_MAX, message_of, summary
from validator.label import write_label
from validator.manifest import FILE_TYPE
from validator.record import Record


@pytest.mark.parametrize(
    ("posted", "sent"),
    [("", "door.jpg (3,000 bytes)"), ("Someone rang", "Someone rang\ndoor.jpg (3,000 bytes)")],
)
def test_a_file_goes_out_as_its_message_name_and_size(posted, sent):
    manifest = {"name": "door.jpg", "size": 3000, "type": "image/jpeg", "sha256": "0" * 64, "message": posted}
    record = Record.of("alerts/a", json.dumps(manifest), "", 1, write_label({"type": FILE_TYPE}))
    assert message_of(record).text == sent


def failure(text):
    return Record.of("a/w~1", text, "", 1, write_label({"tags": "disk,command-failed"}))


LOG = "".join(f"copying file {n} of the nightly backup\n" for n in range(400))


@pytest.mark.parametrize("log", [LOG[:1000], LOG, "𝄞" * 2000])
def test_a_long_failure_keeps_its_first_line_and_its_end(log):
    text = message_of(failure(f"a/w failed: exit code 2\n{log}No space left on device")).text
    assert text.startswith("a/w failed: exit code 2\n…")
    assert text.endswith(f"{log[-900:]}No space left on device")
    assert len(text) == TEXT_CHARS_MAX


def test_a_failure_of_one_long_line_keeps_both_ends():
    text = message_of(failure(f"a/w failed: {'x' * 3000} refused")).text
    assert text.startswith("a/w failed: x")
    assert text.endswith("x refused")
    assert len(text) == TEXT_CHARS_MAX


def test_a_failure_that_fits_is_whole_and_other_texts_keep_their_beginning():
    assert message_of(failure(LOG[:1000])).text == LOG[:1000]
    assert message_of(Record.of("a/w", LOG, "", 1, "")).text == f"{LOG[:999]}…"


def test_a_summary_has_the_end_of_a_failure():
    message = message_of(failure(f"a/w failed: exit code 2\n{LOG}No space left on device"))
    (line,) = summary("id", [message], 1).text.splitlines()
    assert line.startswith("a/w failed: exit code 2 …")
    assert line.endswith("No space left on device")
    assert len(line) <= 100
