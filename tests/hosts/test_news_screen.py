"""Four closed sites, one of them behind a thin link, with `docs/examples/screen.mjs` as its screen."""

import json
import secrets
import time
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import pytest

from tests.foreign import need
from tests.hosts.machines import Machine, wait_linked
from tests.hosts.nodes import LONG, ask
from tests.processes import ROOT, wait_until
from tests.programs import running
from validator.series import name_in

pytestmark = pytest.mark.heavy

SCREEN = ROOT / "docs/examples/screen.mjs"

# A day of an agency has 2,500 items of 2.7 KB, and 50 withdrawals.
BACKLOG, WITHDRAWN = (2_500, 50) if LONG else (600, 5)


def last_screen(program):
    # The log also has standard error, with the cause of each failed connection.
    lines = [line for line in program.log.read_text().split("\n")[:-1] if line.startswith("{")]
    return json.loads(lines[-1]) if lines else {"trouble": "starting", "items": {}}


def change(site, token, method, name, text=None):
    with site.host.space.entered(), closing(HTTPConnection("127.0.0.1", 8080, 20)) as connection:
        connection.request(method, f"/v1/series/{name}", text, {"authorization": f"Bearer {token}"})
        response = connection.getresponse()
        assert response.status in (200, 201), response.read()


def headlines(site, token):
    headers = {"accept": "application/x-ndjson", "authorization": f"Bearer {token}"}
    _, _, body = ask(site.host, "127.0.0.1", "GET", "/v1/records?newest=1&prefix=news/", **headers)
    values = map(json.loads, body.splitlines())
    return {
        name_in(each["id"], each["attributes"]["series"]): each["raw"].partition("\n")[0] for each in values
    }


def test_a_withdrawal_overtakes_the_backlog_and_the_screen_ends_equal_to_the_nodes(net, tmp_path):
    need("node")
    assert len(SCREEN.read_text().splitlines()) <= 25
    with ExitStack() as stack:
        desk, *others = sites = [Machine(host, tmp_path, stack) for host in net.hosts[:4]]
        office = sites[-1]
        desk.run("dayfly init")
        desk.up()
        for site in others:
            site.run(desk.run("dayfly invite"))
            site.up()
        wait_linked(*sites)
        writer = desk.admin("/v1/admin/tokens", {"name": "desk", "post": ["news/"], "retract": ["news/"]})[
            "token"
        ]
        reader = desk.admin("/v1/admin/tokens", {"name": "screen", "read": ["news/"]})["token"]
        expected = {}

        def publish(name, headline):
            expected[name] = headline
            text = f"{headline}\n{secrets.token_urlsafe(2_000)}"
            change(desk, writer, "PUT", name, text)

        def withdraw(name):
            del expected[name]
            change(desk, writer, "DELETE", name)

        def shows(trouble):
            return last_screen(screen) == {"trouble": trouble, "items": expected}

        for number in range(2 * WITHDRAWN):
            publish(f"news/old/{number}", "first text")
        wait_until(lambda: office.ask(office, "/v1/session", reader)[0] == 200, "the token has spread")
        with office.host.space.entered():
            screen = stack.enter_context(
                running("node", SCREEN, "http://127.0.0.1:8080", DAYFLY_TOKEN=reader)
            )
        wait_until(lambda: shows(""), "the screen shows the news")

        net.split([office.host])
        wait_until(lambda: office.linked() == [], "the office has lost its links", 60)
        withdrawn = {f"news/old/{number}" for number in range(WITHDRAWN)}
        for number in range(BACKLOG):
            publish(f"news/day/{number}", "first text")
        for name in withdrawn:
            withdraw(name)
        publish(f"news/old/{WITHDRAWN}", "correction")
        wait_until(lambda: last_screen(screen)["trouble"] == "isolated", "the screen knows of the cut")
        assert withdrawn <= last_screen(screen)["items"].keys()

        net.slow(office.host, "512kbit")
        net.rejoin([office.host])
        wait_until(office.linked, "the office links again", 90)
        linked_s = time.monotonic()
        wait_until(lambda: withdrawn.isdisjoint(last_screen(screen)["items"]), "the withdrawn items are gone")
        gone_s, items = time.monotonic() - linked_s, len(last_screen(screen)["items"])
        print(f"gone {gone_s:.2f} s after the link, with {items} of {len(expected)} items on the screen")
        assert items < len(expected) / 2
        wait_until(lambda: last_screen(screen)["trouble"] == "behind", "the screen knows of the backlog")
        assert office.admin("/v1/status")["ok"]
        assert office.ask(office, "/readyz")[0] == 200

        for site in sites:
            site.kill()
        wait_until(lambda: last_screen(screen)["trouble"] == "offline", "the screen has no node")
        net.heal()
        for site in sites[:-1]:
            site.up()
        wait_linked(*sites[:-1])
        withdraw(f"news/old/{WITHDRAWN + 1}")
        office.up()
        wait_until(lambda: shows(""), "the screen has caught up", 120)
        for site in sites:
            assert headlines(site, reader) == expected
