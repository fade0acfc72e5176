"""Clients move between four nodes. One at the end of its feed must have every live record of that node.

The faults are cuts, delays, restarts with all, most or none of the disk, clocks up to 60 s apart, short TTLs,
retractions, id conflicts, slow readers and a node without checkpoints. `SEEDS` sets how many seeds run.
"""

from dataclasses import replace
from random import Random

import pytest

from api.feeds import checkpoint, feed, resume
from api.feeds.checkpoint import Survey
from api.feeds.cursor import make_cursor
from api.feeds.feed import Feed
from api.feeds.resume import Replay
from tests.seeds import seeds
from tests.sim.feeds.world import START_MS, Client, World

TTL_S = 200
SECONDS = 400


class Missed(Exception):
    pass


@pytest.fixture(autouse=True)
def short_steps(monkeypatch):
    """Let the stores change in the middle of surveys and replays."""
    monkeypatch.setattr(checkpoint, "SURVEY_RECORDS", 30)
    monkeypatch.setattr(resume, "CHUNK_RECORDS", 10)
    monkeypatch.setattr(feed, "CHUNK_RECORDS", 10)


def post(rng, host):
    kind = rng.random()
    if kind < 0.06 and (held := host.records()):
        host.post(id=rng.choice(held).id, is_tombstone=True)
    elif kind < 0.16:
        host.post(id=f"a/conflict{host.world.now_ms // 20_000}")
    else:
        host.post(rng.choice(["a/", "b/"]), ttl_s=rng.randrange(1, TTL_S) if kind > 0.8 else 0)


def disturb(rng, host):
    if rng.random() < (0.03 if host.is_cut else 0.012):
        host.is_cut = not host.is_cut
    if rng.random() < 0.006:
        kept = rng.choice([1, 0.95, 0])
        host.start([record for record in host.records() if rng.random() < kept])
        host.inbox += rng.choice(host.world.hosts).records()


def move(rng, client, hosts):
    """Connect anew, most often in the middle of a replay."""
    is_lost = client.reader.feeds is not client.host.feeds
    if is_lost or rng.random() < (0.12 if client.feed.is_behind else 0.06):
        client.connect(rng.choice([client.host, *hosts]))


def run(seed):
    """Return how often a client resumed at a checkpoint. Raises Missed."""
    rng = Random(seed)
    skew_ms = 30_000 if seed % 2 else 300
    world = World(TTL_S, [rng.randint(-skew_ms, skew_ms) for _ in range(4)])
    world.hosts[3].knows_checkpoints = seed % 4 != 3
    floors = {
        Client(): 0,
        Client(prefix="a/"): 0,
        Client("now"): world.hosts[0].wall_ms(),
        Client(str(START_MS + 40_000)): START_MS + 40_000,
    }
    for client in floors:
        client.connect(world.hosts[0])
        client.read()
    rounds = {host: iter(()) for host in world.hosts}
    speeds = dict.fromkeys(floors, 1000)
    for _ in range(SECONDS):
        world.now_ms += rng.randint(500, 1500)
        post(rng, rng.choice(world.hosts))
        for host in world.hosts:
            disturb(rng, host)
            for act in (host.send, host.receive, host.sweep):
                if rng.random() < 0.7:
                    act()
            if next(rounds[host], "over") == "over":
                rounds[host] = host.feeds.checkpoints.issue()
        for client, floor_ms in floors.items():
            move(rng, client, world.hosts)
            if rng.random() < 0.1:
                speeds[client] = rng.choice([0, 2, 6, 1000, 1000])
            if client.read(speeds[client]) and (missing := client.missing(floor_ms)):
                raise Missed(f"seed {seed}: {missing}")
    return sum(client.partial_resets for client in floors)


@pytest.mark.heavy
@pytest.mark.parametrize("seed", seeds(4, quick=1))
async def test_no_record_is_missed(seed):
    assert run(seed) >= 5


def the_cutoff_is_trusted(patch):
    real = Survey.differences
    patch(Survey, "differences", lambda self, theirs: real(self, theirs)[:1])


def tags_only_count(patch):
    patch(Survey, "tag", lambda self, secret, number: self.counts[number].to_bytes(8))


def the_cutoff_applies_to_later_arrivals(patch):
    real = Replay.young_records

    def young_records(self):
        self.survey.newest_seq = self.node.store_statistics().seq
        return real(self)

    patch(Replay, "young_records", young_records)


def the_key_stands_for_the_stamp(patch):
    patch(Replay, "is_young", lambda self, r: r.time_stamp - r.cut_ms >= self.survey.span.cutoff_ms)


def a_feed_that_lags_gets_a_checkpoint(patch):
    real = Feed.passed_seq.fget
    patch(Feed, "passed_seq", property(lambda self: -1 if real(self) == -1 else 10**9))


def the_cutoff_gets_into_the_cursor(patch):
    real = Replay.cursor_at

    def cursor_at(self, seq):
        return make_cursor(self.node.boot, seq, self.survey.span.cutoff_ms) if seq else real(self, seq)

    patch(Replay, "cursor_at", cursor_at)


def old_records_carry_this_nodes_cursor(patch):
    real = Replay.old_records

    def old_records(self, after, end):
        start = replace(self.start, foreign_cursor=self.cursor_at(self.survey.first_young_seq - 1))
        return real(replace(self, start=start), after, end)

    patch(Replay, "old_records", old_records)


def keys_below_the_span_are_skipped(patch):
    real = Survey.differences
    patch(Survey, "differences", lambda self, theirs: real(self, theirs)[1:])


def a_checkpoint_is_sent_during_the_replay(patch):
    real_seq, real_chunk = Feed.passed_seq.fget, Feed.next_chunk

    def next_chunk(self):
        if self._offered is None:
            return real_chunk(self)
        replay, self._replay = self._replay, None
        chunk = real_chunk(self)
        self._replay = replay
        return chunk

    patch(Feed, "passed_seq", property(lambda self: 10**9 if real_seq(self) == -1 else real_seq(self)))
    patch(Feed, "next_chunk", next_chunk)


@pytest.mark.heavy_after_first
@pytest.mark.parametrize(
    ("plant", "first_seed"),
    [
        (the_cutoff_is_trusted, 0),
        (tags_only_count, 0),
        (the_cutoff_applies_to_later_arrivals, 3),
        (the_key_stands_for_the_stamp, 0),
        (a_feed_that_lags_gets_a_checkpoint, 0),
        (the_cutoff_gets_into_the_cursor, 0),
        (old_records_carry_this_nodes_cursor, 7),
        (keys_below_the_span_are_skipped, 1),
        (a_checkpoint_is_sent_during_the_replay, 2),
    ],
)
async def test_a_planted_bug_causes_a_miss(plant, first_seed, monkeypatch):
    """Beginning with a seed that has found the bug before saves time."""
    plant(monkeypatch.setattr)
    with pytest.raises(Missed):
        list(map(run, range(first_seed, 40)))
