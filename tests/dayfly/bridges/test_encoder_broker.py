"""The rules by which `dayfly encoder` takes, renews and acknowledges messages, without a broker."""

import threading
from queue import SimpleQueue

from dayfly.bridges.encoder.broker import _hand_in
from dayfly.bridges.encoder.messages import Outcome
from dayfly.bridges.encoder.pace import Message, Wait, needs_renewal, wants_more

READY = Outcome(b"{}", False, "a.mp4 is ready")


def test_a_message_that_has_returned_does_not_count_as_acknowledged():
    returned = threading.Event()
    returned.set()
    assert _hand_in(SimpleQueue(), returned, 1, b"{}", READY) is False


def test_an_acknowledged_message_counts_as_such():
    answers = SimpleQueue()
    threading.Thread(target=lambda: answers.get().acknowledged.set(), daemon=True).start()
    assert _hand_in(answers, threading.Event(), 1, b"{}", READY) is True


def test_only_two_messages_in_line_or_a_full_hand_keep_the_next_one_back():
    for wait, count_max in ((Wait.TURN, 2), (Wait.ENCODING, 16), (Wait.SPACE, 16), (Wait.OTHER, 16)):
        assert wants_more([Message(b"", wait)] * (count_max - 1))
        assert not wants_more([Message(b"", wait)] * count_max)


def test_a_third_message_passes_two_downloads_unless_encodings_are_long():
    download = Message(b"", Wait.DOWNLOAD)
    assert wants_more([download, download])
    assert not wants_more([download, download, download])
    assert not wants_more([download, Message(b"")])
    assert not wants_more([download, Message(b"", Wait.ENCODING, returns=2)])


def test_beside_a_long_encoding_one_message_in_line_is_enough():
    long, stuck = Message(b"", Wait.ENCODING, returns=2), Message(b"", Wait.OTHER, returns=2)
    assert wants_more([long])
    assert not wants_more([long, Message(b"")])
    assert wants_more([stuck, Message(b"")])


def test_a_message_that_waits_for_space_is_renewed_before_its_encoding_would_be_cut_short():
    last_returned = [Message(b"large", Wait.SPACE), Message(b"encoding", Wait.ENCODING)]
    for body, returns in ((b"large", 4), (b"encoding", 10), (b"unknown", 10)):
        assert not needs_renewal(Message(body, returns=returns - 1), last_returned)
        assert needs_renewal(Message(body, returns=returns), last_returned)
