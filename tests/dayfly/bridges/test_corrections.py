"""When the MQTT bridge publishes a current value again. `test_mqtt.py` has the case with a real broker."""

import pytest
import trio
from msgspec.structs import replace

from dayfly import NodeUnreachable, ReceivedRecord
from dayfly.bridges.corrections import CorrectingRunner, CorrectingSink
from dayfly.client.progress import Delivery


def value(number):
    attributes = {"series": "lamp"}
    time_stamp = 1_800_000_000_000 + number  # A real time stamp does not fit into 32 bits.
    digest = f"{number:02}"
    return ReceivedRecord(f"home/{number}", str(number), "", time_stamp, 99, digest, 1, "", attributes)


class Bridge:
    """Stands for the node and the broker. `answers` are the node's, and its last one is repeated."""

    def __init__(self, *answers):
        self.answers = [*answers]
        self.asked = 0
        self.published = []
        self.done = []

    def newest(self, name):
        answer = self.answers[min(self.asked, len(self.answers) - 1)]
        self.asked += 1
        if answer == "down":
            raise NodeUnreachable("down")
        return answer and value(answer)

    async def publish(self, topic, record):
        self.published.append(record.raw)

    async def run(self, feed):
        """Run a feed of values, `echo-N` from the broker, `plain` records, `checkpoint` and pauses: `3s`."""
        words = iter(feed.split())

        async def wait_for_batch():
            word = next(words, None)
            if word is None:
                return []
            if word.endswith("s"):
                await trio.sleep(int(word[:-1]))
                return [Delivery(None, "", "")]
            if word == "checkpoint":
                return [Delivery(None, "", "", checkpoint="any")]
            if word == "plain":
                return [Delivery(replace(value(0), raw=word, attributes={}), "", "")]
            return [Delivery(replace(value(int(word[-1])), raw=word), "", "")]

        def note_done(delivery):
            self.done.append((delivery.record.raw, len(self.published)))

        sink = CorrectingSink(self, lambda record: "" if "echo" in record.raw else "home/lamp", self.publish)
        await CorrectingRunner(sink, note_done, print).run(wait_for_batch)


@pytest.mark.parametrize(
    ("answers", "feed", "published", "asked"),
    [
        ([6], "checkpoint", "", 0),
        ([1], "1 checkpoint 2 3 checkpoint", "1 2 3", 1),
        ([3], "1 2 3 checkpoint", "1 2 3", 1),
        ([6], "6 1 plain 2 checkpoint 3s plain checkpoint", "6 1 plain 2 6 plain", 2),
        ([6], "1 checkpoint 1s 2 checkpoint 3s plain", "1 2 6 plain", 2),
        ([6], "1", "1 6", 2),
        ([1, 6], "1 echo-6 2 checkpoint", "1 2 6", 2),
        ([6, 2], "6 2 checkpoint 3s 3 checkpoint", "6 2 3", 2),
        ([6, None], "6 2 checkpoint", "6 2", 2),
        (["down", "down", 6], "1 2 checkpoint 3s plain", "1 2 6 plain", 3),
        ([6], "6 1 3s plain 31s plain", "6 1 plain 6 plain", 2),
    ],
)
async def test_a_backlog_ends_on_the_current_value(autojump_clock, answers, feed, published, asked):
    bridge = Bridge(*answers)
    await bridge.run(feed)
    assert (bridge.published, bridge.asked) == (published.split(), asked)
    records = [word for word in feed.split() if word not in ("checkpoint", "1s", "3s", "31s")]
    assert sorted(text for text, _ in bridge.done) == sorted(records)


async def test_an_outdated_value_is_done_only_after_its_correction():
    bridge = Bridge(6)
    await bridge.run("1 plain checkpoint")
    assert bridge.done == [("plain", 2), ("1", 3)]
