"""The quota of checks fills up."""

import pytest

from cluster.registry.quotas import QUOTAS
from tests.routines.site import routine


@pytest.mark.alarm(rings="warning-checks", silent="warning-checks", ends="warning-checks")
@routine
async def test_a_job_that_finds_no_room_warns_until_a_check_is_retracted(site, monkeypatch):
    monkeypatch.setitem(QUOTAS, "check", QUOTAS["check"]._replace(entries=2))
    pi = await site.start("pi")
    for name in ("old", "kept"):
        await pi.ask("POST", f"/v1/ping/jobs/{name}?create=1")
    await site.hears()  # Every job is still watched.
    await pi.shows("the registry is full")

    await pi.ask("POST", "/v1/ping/jobs/new?create=1")
    await site.hears("does not watch some jobs")
    await pi.shows("does not watch some jobs", "the registry is full")

    await pi.ask("DELETE", "/v1/series/jobs/old")
    await site.wait(120)
    await site.hears("has room for checks again")
    await pi.shows()
