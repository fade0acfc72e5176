"""The reference of destinations, the status and machines shows what a node really prints and sends.

The examples that need a second running node are not typed. In a pipe the commands print JSON, so the tests
look for its texts in the page.
"""

import datetime
import json
import os
import re
import ssl
import time

import pytest
import trio

from tests.certificates import make_certificate
from tests.docs.pages import Machine, Page, closed_cluster, following
from tests.node.apps.alerts.notify.sending import receiver, send  # noqa: F401 - a fixture
from tests.processes import ROOT, free_port, wait_until
from tests.programs import hook

# ruff: noqa: F811
pytestmark = pytest.mark.heavy

DESTINATIONS = "docs/reference/destinations.md"
STATUS = "docs/reference/status.md"
MACHINES = "docs/reference/machines.md"


def words_of(path):
    """Return a page as one line, because a terminal wraps what it shows."""
    return " ".join((ROOT / path).read_text().split())


def warnings_in(printed):
    return [f"warning: {each['found']}; {each['fix']}" for each in json.loads(printed)["warnings"]]


@pytest.fixture
def nas(tmp_path):
    with closed_cluster(tmp_path, "nas") as (machine,):
        yield machine


def test_a_destination_gets_what_the_page_shows(nas, receiver):
    def state():
        return json.loads(nas.type(listing).splitlines()[0])["state"]

    shown, requests = words_of(DESTINATIONS), receiver.requests
    nas.type("dayfly expect backups/nightly --within 26h -- false", code=1)
    with following(DESTINATIONS, nas, {"192.168.1.30": receiver.host}) as page:
        warning = "warning: checks and machines in trouble now: 1; chat hears only what happens next"
        assert warning in " ".join(nas.type(f"{page.take('notify add').strip()} 2>&1").split())
        assert warning in shown

        page.run("on battery")
        wait_until(lambda: any(body == b"on battery" for *_, body in requests), "the post has arrived")
        headers = next(headers for _, headers, body in requests if body == b"on battery")
        assert (
            " ".join(f"{name}: {headers[name]}" for name in ("x-title", "content-type", "x-priority"))
            in shown
        )

        listing = page.take("notify list")
        assert state() == "up"
        answer, receiver.answer = receiver.answer, (503, {}, b"")
        nas.type("dayfly post --prefix alerts/ --priority high again")
        listing = page.take("notify list")
        wait_until(lambda: state() == "failing", "the request has failed")
        receiver.answer = answer

        page.run("post --lines")
        wait_until(lambda: any(b"disk" in body for *_, body in requests), "the flood has arrived")
    # The 200 lines are stored in one step, so no single message can precede the summary.
    ((_, headers, body),) = [request for request in requests if b"disk" in request[2]]
    lines = body.decode().splitlines()
    assert " ".join([headers["x-title"], *lines[:2], "…", *lines[-2:]]) in shown


def test_a_refused_text_is_shortened_as_the_page_shows(nas):
    with hook(200, 400) as (url, requests):
        nas.type(f"dayfly notify add phone ntfy+{url}")
        nas.type("dayfly expect backups/nightly --within 26h -- sh -c 'echo a link; exit 2'", code=2)
        wait_until(lambda: len(requests) >= 3, "the shorter text has arrived")
    assert f"```text {requests[2][1].decode()} ```" in words_of(DESTINATIONS)


def test_the_status_says_what_the_page_shows(nas):
    shown, page = words_of(STATUS), Page((ROOT / STATUS).read_text().replace(":8080", f":{nas.port}"), nas)
    status = page.take("dayfly status")
    page.take("dayfly status")  # This one needs a peer behind a slow link.

    nas.type("dayfly expect backups/nightly --within 26h -- false", code=1)
    assert page.run("/v1/status").startswith('{"ok":false,"summary":"1 failed","warnings":[')
    assert not page.left

    # The token is 90 days old, and ends within three days.
    end = datetime.datetime.now(datetime.UTC).date() + datetime.timedelta(days=3)
    line = nas.type("dayfly token hash oncall --read '*' 2> secret").strip()
    tokens = nas.home / "tokens"
    tokens.write_text(f"{line} expires={end}\n")
    tokens.chmod(0o600)
    os.utime(tokens, (time.time() - 90 * 86_400,) * 2)
    nas.restart_with(f"tokens_file = {json.dumps(str(tokens))}\nrecords_max = 100")
    nas.type(f"curl -sf -u :$(grep -o 'tk_.*' secret) {nas.url}/v1/status")
    # `post --lines` would wait for room, while a batch only refuses the lines that do not fit.
    batch = "".join(f'{{"id": "sensors/{number}", "raw": "1"}}\n' for number in range(120))
    (nas.home / "batch").write_text(batch)
    nas.type("token=$(dayfly token add sensor --post sensors/ --read '*')")
    body = '-H "content-type: application/x-ndjson" --data-binary @batch'
    nas.type(f'curl -s -u ":$token" {body} {nas.url}/v1/records')

    def shown_warnings(printed):
        found = [each.replace(str(end), "2027-01-07") for each in warnings_in(printed)]
        return [each for each in found if each in shown]

    # Polling with curl spares the start of Python.
    poll = f'curl -s -u ":$token" {nas.url}/v1/status'
    wait_until(lambda: len(shown_warnings(nas.type(poll))) == 3, "the store and the token warn as shown")
    assert len(shown_warnings(nas.type(status, code=1))) == 3


def test_an_invitation_can_be_piped_into_join(nas, tmp_path):
    pi = Machine(tmp_path / "pi")
    folders = " ".join(f'{name}="{value}"' for name, value in pi.environment.items())
    nas.add_program("ssh", f'shift; {folders} exec "$@" {pi.options}')
    printed = nas.type(Page((ROOT / MACHINES).read_text(), nas).take("dayfly invite"))
    assert printed.splitlines()[0] in (ROOT / MACHINES).read_text().splitlines()
    assert (pi.home / ".config/dayfly/dayfly.toml").exists()


# aiosmtpd uses a name that it has deprecated itself.
@pytest.mark.filterwarnings("ignore:Session.login_data")
def test_a_mail_password_that_is_written_as_the_manual_says_logs_in(tmp_path, monkeypatch):
    # Only `scripts/test --all` installs aiosmtpd, and the quick tests collect this file too.
    from aiosmtpd.controller import Controller
    from aiosmtpd.smtp import AuthResult

    manual = words_of("docs/destinations.md")
    password, written = re.search(r"the password `(\S+)` becomes `pass=(\S+)`", manual).groups()
    assert written == password.replace("%", "%25") != password
    # The manual names these characters too.
    password, written = f"{password}#&", f"{written}%23%26"
    logins = []

    def authenticate(server, session, envelope, mechanism, login):
        logins.append(login.password.decode())
        return AuthResult(success=logins[-1] == password, handled=False)

    files, port = make_certificate(tmp_path), free_port()
    monkeypatch.setenv("SSL_CERT_FILE", str(files[0]))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*files)
    security = {"tls_context": tls, "auth_required": True, "authenticator": authenticate}
    server = Controller(
        object(), "127.0.0.1", port, ready_timeout=60, server_hostname="home.test", **security
    )
    values = {
        "SMTP_HOST:587": f"127.0.0.1:{port}",
        "USER": "ann",
        "PASSWORD": written,
        "FROM_ADDRESS": "ann@home.test",
        "TO_ADDRESS": "bob@home.test",
    }
    url = re.sub("|".join(values), lambda found: values[found[0]], re.search(r"'(mailtos:\S+)'", manual)[1])
    server.start()
    try:
        assert trio.run(send, url) is None
    finally:
        server.stop()
    assert logins == [password]
