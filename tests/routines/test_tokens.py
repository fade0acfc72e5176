"""Tokens that are replaced in time, too late, or never."""

from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta

import pytest
import trio

from cluster.tokens.entry import key_of
from tests.routines.site import SETTLE_S, routine

REFUSING = "pi refusing an expired token"
EXPIRES, EXPIRED = "the token 'router' that expires on", "the token 'router' that expired on"
WARNING_ENDS, TROUBLE_ENDS = "no longer warns of the token 'router'", "no longer reports the expired token"

# Time enough for the destination to hear of a warning.
LEFT_S = 2 * SETTLE_S


async def add(machine, name="router", **more):
    asked = {"name": name, "read": ["*"], "expires_in": "35d"} | more
    return (await machine.ask("POST", "/v1/admin/tokens", asked)).json().get("token")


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


@pytest.mark.alarm(silent="token")
@routine
async def test_a_token_that_was_replaced_in_time_never_fails_the_status(site):
    pi = await site.start("pi")
    old = await add(pi)
    await site.skip(days=30)
    assert [await use(pi, old), await use(pi, await add(pi, "router-02"))] == [200, 200]
    await site.skip(days=2)
    await site.hears(EXPIRES)
    await site.skip(days=4)
    await pi.shows(EXPIRED)
    await pi.restart()
    await site.hears()
    await pi.shows(EXPIRED)
    assert b'dayfly_run_out{what="token"} 0' in (await pi.ask("GET", "/metrics")).body
    await site.skip(days=7)
    await site.hears(WARNING_ENDS)


@pytest.mark.alarm(silent="token", ends="warning-token")
@routine
async def test_beside_a_successor_of_its_name_a_warning_does_not_advise_revoking_both(site):
    pi = await site.start("pi")
    old = await add(pi)
    await site.skip(days=32)
    assert [await use(pi, old), await use(pi, await add(pi))] == [200, 200]
    await site.hears("give the client the newer token of that name")
    await site.skip(days=4)
    await pi.shows()
    await site.hears(WARNING_ENDS)


@pytest.mark.alarm(rings="token", silent="token", ends="token")
@routine
async def test_a_successor_ends_the_trouble_unless_the_old_token_is_refused_over_an_hour_later(site):
    pi = await site.start("pi")
    old = await add(pi)
    await site.skip(days=36)
    assert await use(pi, old) == 401
    await site.hears(EXPIRED)
    assert await use(pi, await add(pi, if_missing=True)) == 200
    await pi.shows()
    await site.hears(TROUBLE_ENDS)
    await site.skip(minutes=50)
    assert await use(pi, old) == 401
    await pi.shows()

    await site.skip(minutes=10)
    assert await use(pi, old) == 401
    await site.hears(EXPIRED)
    await pi.restart()
    await site.skip(hours=24)
    assert await use(pi, old) == 401
    await site.skip(hours=24)
    await pi.shows("give the client the newer token of that name", fails=REFUSING)
    await site.hears()
    await site.skip(hours=1)
    await pi.shows()
    await site.hears(TROUBLE_ENDS)


@asynccontextmanager
async def subscribed(machine, header, path="/alerts/json"):
    """Keep a feed open, as a client does that never connects again. Yields a wait for the feed's end."""
    lines = [f"GET {path} HTTP/1.1", f"host: 127.0.0.1:{machine.port}", header]
    is_websocket = path.endswith("/ws")
    if is_websocket:
        lines += ["connection: upgrade", "upgrade: websocket", "sec-websocket-version: 13"]
        lines += ["sec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA=="]
    else:
        lines += ["connection: close"]

    async def is_cut_off():
        """A WebSocket ends with a frame that gives the reason."""
        received = b""
        while (piece := await stream.receive_some()) and b"expired" not in (received := received + piece):
            pass

    async with await trio.open_tcp_stream("127.0.0.1", machine.port) as stream:
        await stream.send_all("\r\n".join([*lines, "", ""]).encode())
        assert (await stream.receive_some()).split()[1] == (b"101" if is_websocket else b"200")
        yield is_cut_off


async def skip_to_the_end(site, days):
    """Move the clocks to `LEFT_S` before the end of a token that has just been added for so many days."""
    await site.skip(days=days, seconds=-SETTLE_S - LEFT_S)


@pytest.mark.alarm(rings="token", ends="token")
@pytest.mark.parametrize("path", ["/alerts/json", "/alerts/ws"])
@routine
async def test_a_subscriber_that_is_cut_off_at_the_end_of_its_token_rings(site, path):
    pi = await site.start("pi")
    token = await add(pi)
    await skip_to_the_end(site, days=35)
    async with subscribed(pi, f"authorization: Bearer {token}", path) as is_cut_off:
        await site.hears(EXPIRES)
        await site.wait(LEFT_S)
        await is_cut_off()
    await pi.shows(EXPIRED, fails=REFUSING)
    await site.hears(EXPIRED)
    await revoke(pi)
    await pi.shows()
    await site.hears(TROUBLE_ENDS, WARNING_ENDS)


@pytest.mark.alarm(silent="token")
@routine
async def test_a_subscriber_that_is_cut_off_can_come_back_with_a_successor_of_any_age(site):
    pi = await site.start("pi")
    old, _ = await add(pi), await add(pi, expires_in="365d")
    await skip_to_the_end(site, days=35)
    async with subscribed(pi, f"authorization: Bearer {old}") as is_cut_off:
        await site.hears(EXPIRES)
        await site.wait(LEFT_S)
        await is_cut_off()
    await pi.shows()
    await site.hears(WARNING_ENDS)


@pytest.mark.alarm(silent="token")
@routine
async def test_the_cut_of_a_page_rings_nothing(site):
    pi = await site.start("pi", read_token="another secret that nobody uses")
    token = await add(pi)
    await skip_to_the_end(site, days=35)
    login = await pi.ask("POST", "/v1/session", {"secret": token})
    cookie = f"cookie: {login.headers['set-cookie'].partition(';')[0]}"
    async with subscribed(pi, cookie, "/v1/stream") as is_cut_off:
        await site.hears(EXPIRES)
        await site.wait(LEFT_S)
        await is_cut_off()
    await pi.shows(EXPIRED)


@pytest.mark.alarm(silent="token")
@routine
async def test_the_cut_of_a_token_that_lives_for_a_week_rings_nothing(site):
    pi = await site.start("pi")
    token = await add(pi, expires_in="7d")
    await skip_to_the_end(site, days=7)
    async with subscribed(pi, f"authorization: Bearer {token}") as is_cut_off:
        await site.wait(LEFT_S + SETTLE_S)
        await is_cut_off()
    await pi.shows()


@pytest.mark.alarm(silent="token")
@routine
async def test_a_subscriber_that_has_moved_to_another_token_in_time_rings_nothing(site):
    pi = await site.start("pi")
    old, new = await add(pi), await add(pi, "router-02", expires_in="365d")
    await skip_to_the_end(site, days=35)
    async with subscribed(pi, f"authorization: Bearer {old}"):
        await site.hears(EXPIRES)
    async with subscribed(pi, f"authorization: Bearer {new}"):
        await site.wait(LEFT_S)
    await pi.shows(EXPIRED)


@pytest.mark.alarm(ends="token", silent="token")
@routine
async def test_a_valid_use_clears_a_cut_by_a_clock_that_was_ahead(site):
    pi = await site.start("pi")
    token = await add(pi)
    await site.skip(days=35, minutes=-10)
    async with subscribed(pi, f"authorization: Bearer {token}") as is_cut_off:
        await site.hears(EXPIRES)
        pi.ahead_s = 600
        await site.hears(EXPIRED)
        await is_cut_off()
    pi.ahead_s = 0
    assert await use(pi, token) == 200
    await site.skip(hours=2)
    await site.hears(TROUBLE_ENDS)
    await pi.shows(EXPIRED)


async def outdated_cookie(site, machine, token):
    """Log in, and let the token expire before the session does."""
    await site.skip(days=20)
    login = await machine.ask("POST", "/v1/session", {"secret": token, "remember": True})
    await site.skip(days=16)
    return login.headers["set-cookie"].partition(";")[0]


@pytest.mark.alarm(rings="token")
@routine
async def test_a_page_that_is_left_with_only_the_login_form_rings(site):
    pi = await site.start("pi", read_token="another secret that nobody uses")
    cookie = await outdated_cookie(site, pi, await add(pi))
    assert (await pi.ask("GET", "/v1/session", cookie=cookie)).json()["read"] == []
    await pi.shows(EXPIRED, fails=REFUSING)
    await site.hears(EXPIRED)


@pytest.mark.alarm(rings="token", silent="token")
@pytest.mark.parametrize("is_private", [False, True])
@routine
async def test_the_cookie_of_an_expired_token_rings_only_if_its_request_is_refused(site, is_private):
    pi = await site.start("pi", read_token="another secret that nobody uses" if is_private else None)
    old, new = await add(pi), await add(pi, "router-02", expires_in="365d")
    await add(pi, "everybody", anonymous=True, read=["news/"], expires_in=None)
    cookie = await outdated_cookie(site, pi, old)
    assert (await pi.ask("GET", "/v1/session", cookie=cookie)).json()["ended"] == "revoked"
    assert (await pi.ask("GET", "/v1/records?prefix=news/", cookie=cookie)).status == 200
    assert (await pi.ask("GET", "/v1/records", cookie=cookie, token=new)).status == 200
    assert (await pi.ask("POST", "/v1/session", {"secret": "mistyped"}, cookie=cookie)).status == 401
    await pi.shows()

    asked = ("GET", "/v1/records?prefix=plans/") if is_private else ("POST", "/v1/records", {"raw": "a"})
    assert (await pi.ask(*asked, cookie=cookie)).status == 401
    await pi.shows(EXPIRED, fails=REFUSING)
    await site.hears(EXPIRED)


@pytest.mark.alarm(rings="token warning-token")
@routine
async def test_a_node_shows_a_token_that_an_absent_member_has_reported_and_sends_nothing(site):
    pi, laptop = await site.start("pi"), await site.start("laptop", down_after="off")
    token = await add(pi)
    await site.skip(days=32)
    assert await use(laptop, token) == 200
    await site.hears(f"laptop has a client with {EXPIRES}")
    assert await use(pi, token) == 200
    await pi.shows(f"laptop has a client with {EXPIRES}")
    await laptop.stop()
    await site.hears()
    await pi.shows(f"pi has a client with {EXPIRES}")

    await laptop.start()
    await site.skip(days=4)
    assert await use(laptop, token) == 401
    await site.hears(f"laptop has a client with {EXPIRED}")
    await laptop.stop()
    assert await use(pi, token) == 401
    await site.hears()
    await pi.shows(f"pi has a client with {EXPIRED}", fails=REFUSING)
    assert EXPIRED in (await pi.ask("GET", "/v1/warnings")).json()["tokens"][0]["found"]  # for `doctor`
    assert b'dayfly_run_out{what="token"} 1' in (await pi.ask("GET", "/metrics")).body


@pytest.mark.alarm(rings="token", ends="token")
@routine
async def test_the_advice_for_a_line_of_the_tokens_file_needs_no_revocation(site):
    """A node without a cluster key can have such a file, but cannot revoke."""
    end = datetime.fromtimestamp(site.time_s, UTC) + timedelta(days=35)
    path = site.folder / "tokens"
    path.write_text(f"v1 router sha256:{key_of('old').hex()} read=* expires={end:%Y-%m-%d}\n")
    pi = await site.start("pi", tokens_file=path)
    await site.skip(days=36)
    assert await use(pi, "old") == 401
    await site.hears("remove the old one from --tokens-file and run dayfly reload")
    path.write_text("")
    assert (await pi.ask("POST", "/v1/admin/reload")).status == 200
    await pi.shows()
    await site.hears(TROUBLE_ENDS)
