"""A store that fills up, and a disk that goes away."""

import json

import pytest

from tests.routines.site import routine

FULL = "pi refuses posts: its store is full (--records-max 200)"
NEARLY_FULL = "it is nearly full (--records-max 200)"


async def post(machine, count, **fields):
    lines = "\n".join(json.dumps({"raw": f"line {n}"} | fields) for n in range(count))
    await machine.ask("POST", "/v1/records", lines, content_type="application/x-ndjson")


@pytest.mark.alarm(rings="warning-store", silent="warning-store store", ends="warning-store")
@routine
async def test_a_store_that_stays_nearly_full_warns_until_its_limit_is_raised(site):
    pi = await site.start("pi", records_max=200)
    await post(pi, 185, ttl="5m")
    await site.hears()
    await site.skip(minutes=10)
    await pi.shows()

    await post(pi, 185)
    await site.hears()
    await site.skip(minutes=10)
    await pi.shows(NEARLY_FULL)
    await site.hears(NEARLY_FULL)
    await pi.restart(records_max=400)
    await site.hears("pi no longer has a nearly full store")
    await pi.shows()


@pytest.mark.alarm(rings="store", ends="store")
@routine
async def test_a_full_store_rings_until_its_limit_is_raised(site):
    pi = await site.start("pi", records_max=200)
    for count in (150, *[1] * 60):  # A batch without ids is stored only if all of it fits.
        await post(pi, count)
    await pi.shows("posts are refused: the store is full", FULL, fails="pi refuses posts")
    await site.hears(FULL)
    await pi.restart(records_max=400)
    await site.hears("pi has room for posts again")
    await pi.shows()


@pytest.mark.alarm(rings="store", silent="store", ends="store")
@routine
async def test_a_store_that_stops_short_of_its_limit_rings_once_it_refuses_a_batch(site):
    pi = await site.start("pi", records_max=200)
    await post(pi, 250)  # The store is empty, so the batch is at fault.
    await site.hears()
    await post(pi, 185)
    await site.hears()
    await post(pi, 20)
    await site.hears(FULL)
    await pi.restart(records_max=400)
    await site.hears("pi has room for posts again")
    await pi.shows()
