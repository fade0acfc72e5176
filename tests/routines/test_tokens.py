"""Tokens that are replaced in time, too late, or never."""

import pytest

from tests.routines.site import routine

REFUSING = "pi refusing an expired token"
EXPIRES, EXPIRED = "the token 'router' that expires on", "the token 'router' that expired on"
WARNING_ENDS, TROUBLE_ENDS = "no longer warns of the token 'router'", "no longer reports the expired token"


async def add(machine, name="router", **more):
    asked = {"name": name, "read": ["*"], "expires_in": "35d"} | more
    return (await machine.ask("POST", "/v1/admin/tokens", asked)).json()["token"]


async def use(machine, token):
    return (await machine.ask("GET", "/v1/records", token=token)).status


async def revoke(machine):
    assert (await machine.ask("DELETE", "/v1/admin/tokens/router")).status == 200


@pytest.mark.alarm(rings="warning-token", silent="warning-token", ends="warning-token")
@routine
async def test_only_a_token_in_use_warns_and_its_revocation_ends_that(site):
    pi = await site.start("pi")
    token, _ = await add(pi), await add(pi, "unused")
    await site.skip(days=32)
    assert await use(pi, token) == 200
    await pi.shows(EXPIRES)
    await site.hears(EXPIRES)
    await revoke(pi)
    await pi.shows()
    await site.hears(WARNING_ENDS)
    await site.skip(days=4)
    await pi.shows()


@pytest.mark.alarm(rings="token", ends="token")
@routine
async def test_a_refused_token_rings_once_until_it_is_revoked(site):
    pi = await site.start("pi")
    token = await add(pi)
    await site.skip(days=36)
    assert await use(pi, token) == 401
    await site.hears(EXPIRED)
    await pi.restart()
    await site.skip(days=2)
    await pi.shows(EXPIRED, fails=REFUSING)
    await site.hears()
    await revoke(pi)
    await pi.shows()
    await site.hears(TROUBLE_ENDS)
