"""Files that pass through, wait for room, or are refused."""

import os

import pytest

from tests.routines.site import routine

OUT_OF_ROOM = "pi out of room for files"
LACKS, ENDS = "pi lacks room for files: its --files-max 100000", "pi no longer lacks room for files"


async def start(site, **settings):
    return await site.start("pi", files="all", files_max=100_000, **settings)


async def upload(machine, name, size):
    return (await machine.ask("PUT", f"/v1/files/{name}", os.urandom(size))).status


@pytest.mark.alarm(rings="files", silent="files", ends="files")
@routine
async def test_a_refused_upload_rings_until_the_limit_is_raised_unless_it_can_never_fit(site):
    pi = await start(site)
    assert [await upload(pi, "a", 60_000), await upload(pi, "huge", 200_000)] == [201, 507]
    await pi.shows()
    assert await upload(pi, "b", 50_000) == 507
    await pi.shows(LACKS, fails=OUT_OF_ROOM)
    await site.hears(LACKS)
    await pi.restart(files_max=200_000)
    await site.hears(ENDS)
    await pi.shows()
