"""Ordinary reasons for which a machine holds fewer records. None of them makes it ill."""

import pytest

from tests.routines.site import routine

BATCH = "\n".join(['{"raw": "line"}'] * 150)


async def post_batch(machine):
    answer = await machine.ask("POST", "/v1/records", BATCH, content_type="application/x-ndjson")
    assert answer.body.count(b'"status":201') == 150


@pytest.mark.heavy
@pytest.mark.alarm(silent="trailing")
@routine
async def test_a_new_machine_and_a_steady_load_are_silent(site):
    nas = await site.start("nas")
    await post_batch(nas)
    await site.wait(90)
    await site.start("pi")
    for _ in range(25):
        await post_batch(nas)
        await nas.shows()
        await site.wait(3)


@pytest.mark.heavy
@pytest.mark.alarm(silent="trailing")
@routine
async def test_a_full_machine_is_not_also_behind(site):
    nas = await site.start("nas")
    await site.start("pi", records_max=100)
    await post_batch(nas)
    await post_batch(nas)
    await site.hears("pi refuses posts")
    await nas.shows("pi refuses posts", fails="pi full")
