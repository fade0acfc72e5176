"""A peer that lets anybody do what this node protects is a warning, and no message."""

import pytest

from tests.routines.site import routine


@pytest.mark.alarm(rings="open-peer", ends="open-peer")
@routine
async def test_an_open_peer_is_named_until_it_is_private(site):
    pi = await site.start("pi", private=True)
    script = await site.start("script", write_token=None, down_after="off")
    await pi.shows("can post and read on script, which opens the whole cluster; set --private there")
    await script.restart(write_token="only posts need this token")
    await site.wait(10)
    await pi.shows("can read on script")
    await script.restart(private=True)
    await site.wait(10)
    await pi.shows()


@pytest.mark.alarm(silent="open-peer")
@routine
async def test_a_peer_that_is_no_more_open_or_has_stopped_is_not_named(site):
    pi = await site.start("pi", private=True)
    script = await site.start("script", down_after="off")
    other = await site.start("other", down_after="off")
    await script.shows()
    for machine in (script, other):
        await machine.stop()
    await site.wait(10)
    await pi.shows()
