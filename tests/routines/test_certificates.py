"""A certificate that is renewed in time, and one that is not. One that Dayfly makes lives for 822 days."""

import pytest

from node.settings.self_signed import new_private_key, self_signed
from tests.routines.site import routine

EXPIRES, EXPIRED = "pi serves a certificate that expires on", "pi serves a certificate that expired on"
WARNING_ENDS = "pi no longer warns of its certificate"


def issue(site):
    files = {"http_cert": site.folder / "own.pem", "http_key": site.folder / "own.key"}
    files["http_key"].touch(0o600)
    files["http_key"].write_bytes(key := new_private_key())
    files["http_cert"].write_bytes(self_signed(key, [], round(site.time_s * 1000)))
    return files


async def renew(site, machine):
    issue(site)
    assert (await machine.ask("POST", "/v1/admin/reload")).status == 200


@pytest.mark.alarm(
    rings="warning-certificate", silent="warning-certificate certificate", ends="warning-certificate"
)
@routine
async def test_a_renewal_in_time_never_fails_the_status(site):
    pi = await site.start("pi", **issue(site))
    await site.skip(days=760)
    await renew(site, pi)
    await site.skip(days=100)
    await pi.shows()
    await site.hears()

    await site.skip(days=700)
    await pi.shows(EXPIRES)
    await site.hears(EXPIRES)
    await renew(site, pi)
    await pi.shows()
    await site.hears(WARNING_ENDS)


@pytest.mark.alarm(rings="certificate", ends="certificate")
@routine
async def test_an_expired_certificate_rings_until_it_is_renewed(site):
    pi = await site.start("pi", **issue(site))
    await site.skip(days=800)
    await site.hears(EXPIRES)
    await site.skip(days=30)
    await pi.shows(EXPIRED, fails="pi serving an expired certificate")
    await site.hears(EXPIRED)
    await renew(site, pi)
    await pi.shows()
    await site.hears(WARNING_ENDS, "pi no longer serves an expired certificate")
