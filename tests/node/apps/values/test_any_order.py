"""Whatever the order of arrival, a retracted or superseded value does not return, and all nodes agree."""

from random import Random

import pytest

from tests.api.feeds.follower import Follower
from tests.node.admissions import T0
from tests.node.apps.values.sites import Site
from tests.seeds import seeds
from validator.floors import NAME, floor_of, subject_of
from validator.series import name_of, rank_of

NAMES = ("a/x", "a/xy", "a/b/z", "c", "a/" + "é" * 126)


def new_site(wall_ms, can_erase):
    site = Site(wall_ms=wall_ms)
    site.can_erase = can_erase
    site.restart()
    site.follower = Follower(site)
    return site


def copy(rng, source, target, share=1.0):
    records = [record for record in source.records() if rng.random() < share]
    rng.shuffle(records)
    while records:
        count = rng.randint(1, 4)
        target.take(*records[:count])
        del records[:count]


def is_below(record, tombstones):
    floors = filter(None, map(floor_of, tombstones))
    subject = subject_of(name_of(record))
    return any(f.kind == NAME and f.subject == subject and record.time_stamp <= f.time_ms for f in floors)


def check(site, floors, superseded):
    """`superseded` collects the values that this site has held together with a later one."""
    held = site.records()
    values = {name: value.digest.hex() for name in NAMES if (value := site.values.newest(name))}
    assert site.follower.read() == values, "the feed of current values has missed a change"
    for name in NAMES:
        history, current = site.history(name), site.values.newest(name)
        assert not any(is_below(value, held) for value in history), "a value below a floor is served"
        assert site.values.names(name, "", 1) == [name] or not history
        superseded.update(value for value in history if value.time_stamp < history[0].time_stamp)
        # The tombstone of a newer value can overtake the floor. Until that comes, the older value shows.
        if current is not None and not is_below(current, floors):
            assert current not in superseded, "a superseded value returns"


@pytest.mark.parametrize("can_erase", [True, False])
@pytest.mark.parametrize("seed", seeds(40, quick=10))
def test_any_order_of_arrival_gives_the_same_current_values(seed, can_erase):
    rng = Random(seed)
    skew_ms = rng.choice([0, 3_000, 29_999])
    sites = [new_site(T0 + rng.randint(-skew_ms, skew_ms), can_erase) for _ in range(3)]
    floors, posted, superseded = [], [], [set() for _ in sites]
    for _ in range(60):
        site, name, step = rng.choice(sites), rng.choice(NAMES), rng.random()
        if step < 0.4:
            (value,) = site.set(name, f"{rng.random()}", **rng.choice([{}, {}, {"ttl": "20"}, {"ttl": "60"}]))
            assert site.values.newest(name) == value, "a new value is current on its node"
            posted.append(value)
        elif step < 0.52:
            floors.append(site.store_floor(name))
            assert site.history(name) == []
        elif step < 0.82:
            copy(rng, site, rng.choice(sites), rng.random())
        elif step < 0.85:
            site.restart()
        else:
            ms = rng.choice([1, 500, 15_000])
            for each in sites:
                each.tick(ms)
        for each, seen in zip(sites, superseded, strict=True):
            check(each, floors, seen)
    for ms in (200_000, 3_000, 3_000):  # The short TTLs end.
        for site in sites:
            site.tick(ms)
        for source in sites:
            for target in sites:
                copy(rng, source, target)
    late = new_site(sites[0].wall_ms, can_erase)
    copy(rng, sites[0], late)
    assert len({tuple(record.key for record in site.records()) for site in sites}) == 1, "the stores differ"
    for name in NAMES:
        (current,) = {site.values.newest(name) for site in (*sites, late)}
        values = [value for value in posted if name_of(value) == name]
        kept = [value for value in values if not value.cut_ms and not is_below(value, floors)]
        top = max(kept, key=rank_of, default=None)
        if top is None or any(top in seen for seen in superseded):
            assert current is None
        elif all(value.time_stamp <= top.time_stamp for value in values):
            assert current == top
        else:  # A successor that has expired before it met the value has left no trace.
            assert current in (top, None)
        assert set(late.history(name)) == set(kept), "the history has just what was not retracted"
        assert (name in late.values.names(), late.values.count(name)) == (bool(kept), len(kept))
    if can_erase:
        assert not [record for record in sites[0].records() if record.raw and is_below(record, floors)]
