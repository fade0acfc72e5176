"""What arrives at each service: the real ntfy, a real mail server, and mocks of the others."""

import email
import email.policy
import json
import os
import ssl
import subprocess
from urllib.request import Request, urlopen

import pytest
import trio
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

from node.apps.alerts.notify import destinations
from node.apps.alerts.notify.destinations import over_http
from node.apps.alerts.notify.message import message_of
from node.apps.alerts.notify.rule import Rule
from tests.api.apps.ntfy.original import ntfy_server
from tests.certificates import make_certificate
from tests.foreign import need
from tests.node.apps.alerts.notify.mock_services import HOSTS, TOKEN, URLS, mock_services
from tests.node.apps.alerts.notify.sending import message, receiver, send  # noqa: F401 - a fixture
from tests.processes import free_port
from validator.label import write_label
from validator.record import Record

# ruff: noqa: F811
pytestmark = pytest.mark.heavy

LINK = "https://grafana.home.test/d/abc_123/disks-of-the-nas"
ERROR = 'cannot import __main__; cron "*/5 * * * *" <b> & [a](b) No space left on device'
LOG = "".join(f"copying file_{n} of the *nightly* backup\n" for n in range(200))

ALARM = "backups/nightly has not reported"
FAILURE = "backups/nightly failed: exit code 2"
URGENT = "smoke in the garage"
RECOVERY = "backups/nightly reports again"
RECORDS = [
    Record.of("alerts/1", text, "", 1, write_label(attributes))
    for text, attributes in (
        (ALARM, {"tags": "report-missing"}),
        (f"{FAILURE}\n{LOG}{ERROR}", {"tags": "command-failed", "click": LINK}),
        (URGENT, {"priority": "urgent", "title": "Fire_alarm_2"}),
        (RECOVERY, {"tags": "recovered"}),
    )
]
MESSAGES = [message_of(record) for record in RECORDS]

# For each service: the titles, and the priorities or colours, of the alarm, the failure, the urgent post and
# the recovery. Telegram has neither, and shows the title as the first line.
TITLES = ["", "", "Fire_alarm_2", ""]
ARRIVES = {
    "ntfy": (TITLES, [3, 3, 5, 3]),
    "mail": ([ALARM, FAILURE, "Fire_alarm_2", RECOVERY], [None] * 4),
    "telegram": ([None] * 4, [None] * 4),
    "slack": (TITLES, ["red", "red", "red", "green"]),
    "discord": (TITLES, ["red", "red", "red", "green"]),
    "pushover": (["Dayfly", "Dayfly", "Fire_alarm_2", "Dayfly"], [0, 0, 1, 0]),
    "gotify": (TITLES, [5, 5, 10, 5]),
}


def assert_arrived(service, shown):
    titles, levels = ARRIVES[service]
    assert [each.get("title") for each in shown] == titles
    assert [each.get("level") for each in shown] == levels
    alarm, failure, urgent, recovery = (each["text"].strip().splitlines() for each in shown)
    assert alarm == [ALARM]
    assert failure[0] == FAILURE
    assert failure[-2:] == [ERROR, LINK]
    assert urgent == (["Fire_alarm_2", URGENT] if service == "telegram" else [URGENT])
    assert recovery == [RECOVERY]


def send_all(url):
    for each in MESSAGES:
        assert trio.run(send, url, each) is None


@pytest.fixture
def certificate(tmp_path, monkeypatch):
    """Only `SSL_CERT_FILE` vouches for the servers."""
    files = make_certificate(tmp_path, hosts=HOSTS)
    monkeypatch.setenv("SSL_CERT_FILE", str(files[0]))
    over_http._tls.cache_clear()
    yield files
    over_http._tls.cache_clear()


@pytest.fixture
def mocks(certificate, monkeypatch):
    with mock_services(*certificate) as server:
        for name, value in server.environment.items():
            monkeypatch.setenv(name, value)
        yield server


@pytest.mark.parametrize("service", URLS)
def test_what_arrives_at_a_chat_or_push_service(mocks, service):
    send_all(URLS[service])
    assert_arrived(service, mocks.shown)


def test_a_webhook_gets_each_record_whole(receiver):
    send_all(f"http://{receiver.host}/hook")
    got = [json.loads(body) for _, _, body in receiver.requests]
    assert [each["raw"] for each in got] == [record.raw for record in RECORDS]
    assert [each["attributes"] for each in got] == [record.attributes for record in RECORDS]


def test_what_arrives_at_ntfy_and_how_its_alarm_is_cancelled(certificate, tmp_path):
    need("ntfy")
    host, users = f"127.0.0.1:{free_port()}", str(tmp_path / "users.db")
    https = f"--listen-https={host}", f"--cert-file={certificate[0]}", f"--key-file={certificate[1]}"
    with ntfy_server(*https, f"--auth-file={users}", "--auth-default-access=read-only") as server:
        environment = os.environ | {"NTFY_AUTH_FILE": users, "NTFY_PASSWORD": "pa#ss"}
        subprocess.run(["ntfy", "user", "add", "--role=admin", "bob"], env=environment, check=True)

        def polled(topic, query=""):
            with urlopen(Request(f"{server.url}/{topic}/json?poll=1{query}")) as answer:  # noqa: S310
                return [each for each in map(json.loads, answer) if each["event"] == "message"]

        login = f"ntfy+https://bob:pa%23ss@{host}"
        send_all(f"{login}/home")
        shown = [
            {
                "title": each.get("title", ""),
                "text": f"{each['message']}\n{each.get('click', '')}",
                "level": each.get("priority", 3),
            }
            for each in polled("home")
        ]
        assert_arrived("ntfy", shown)
        assert trio.run(send, f"{login}/loud?priority=max", MESSAGES[3]) is None
        assert polled("loud")[0].get("priority", 3) == 3

        async def beat_and_cancel(topic, rest):
            url = f"{login}/{topic}{rest}"
            assert await send(url, every_ms=900_000) is None
            assert len(polled(topic, "&scheduled=1")) == 1
            rule = Rule("phone", url, 0, every_ms=900_000)
            assert (
                await destinations.cancel_alarm(rule, cluster="home", wall_ms=lambda: 0, connect_s=20) == ""
            )
            assert polled(topic, "&scheduled=1") == []

        trio.run(beat_and_cancel, "dark", "/house?in=45m")
        trio.run(beat_and_cancel, "darker", "?in=45m")


class Mailbox:
    def __init__(self):
        self.shown = []

    async def handle_RCPT(self, server, session, envelope, address, options):
        if address.startswith("old@"):
            return f"550 5.1.1 <{address}>: Recipient address rejected: User unknown"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
        self.shown.append({"title": mail["subject"], "text": mail.get_content()})
        return "250 OK"

    def authenticate(self, server, session, envelope, mechanism, login):
        refusal = "534 5.7.9 Application-specific password required"
        if login.password != b"s3cr3t":
            return AuthResult(success=False, handled=False, message=refusal)
        return AuthResult(success=True)


@pytest.fixture
def mailbox(certificate):
    box, port = Mailbox(), free_port()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*certificate)
    security = {"tls_context": tls, "require_starttls": True, "authenticator": box.authenticate}
    server = Controller(box, "127.0.0.1", port, ready_timeout=60, server_hostname="home.test", **security)
    box.url = f"mailtos://127.0.0.1:{port}?user=ann&pass=s3cr3t&from=ann@home.test&to=bob@home.test"
    server.start()
    yield box
    server.stop()


# aiosmtpd uses a name that it has deprecated itself.
@pytest.mark.filterwarnings("ignore:Session.login_data")
def test_what_arrives_by_mail_and_why_not(mailbox, monkeypatch):
    send_all(mailbox.url)
    assert_arrived("mail", mailbox.shown)

    failure = trio.run(send, f"{mailbox.url}&cc=old@home.test")
    assert failure.partial
    assert "550" in failure.reason
    assert "User unknown" in failure.reason
    assert len(mailbox.shown) == 5

    failure = trio.run(send, mailbox.url.replace("s3cr3t", "wr0ng"))
    assert failure.reason.endswith("answered 534 5.7.9 Application-specific password required")
    assert not failure.partial
    monkeypatch.delenv("SSL_CERT_FILE")
    assert "self-signed certificate" in trio.run(send, mailbox.url).reason


def test_a_dead_recipient_is_a_partial_failure_unless_it_is_the_only_one(mocks):
    failure = trio.run(send, f"{URLS['telegram']}/222/333")
    assert failure.partial
    assert failure.reason == "tgram://… answered 403 Forbidden (Forbidden: bot was blocked by the user)"
    assert [each["chat"] for each in mocks.shown] == [111, 333]
    assert [len(each) for each in failure.recipients] == [2, 0, 1]
    assert mocks.requests == 3

    failure = trio.run(send, URLS["telegram"].replace("/111", "/444"))
    assert not failure.partial
    assert "chat not found" in failure.reason


@pytest.mark.parametrize(
    ("fault", "pause_s"), [((502, "Bad Gateway"), 0), ((429, "slow down", [("retry-after", "120")]), 120)]
)
def test_a_recipient_with_a_passing_fault_can_be_tried_again_alone(mocks, fault, pause_s):
    mocks.faults[1] = fault
    url = f"{URLS['telegram']}/222/333"
    failure = trio.run(send, url)
    assert (failure.partial, failure.pause_s) == (True, pause_s)
    served, late, refused = failure.recipients
    assert len(served) == len(late) == len(refused) == 1
    assert trio.run(send, url, message(skipped=served | refused)) is None
    assert [each["chat"] for each in mocks.shown] == [333, 111]
    assert mocks.requests == 4


def test_a_refusal_with_the_status_of_a_success_has_its_reason(mocks):
    assert (
        trio.run(send, f"slack://xoxb-1234-1234-{TOKEN}/#ops").reason == "slack://… failed: channel_not_found"
    )


def test_opsgenie_gets_a_plain_message_and_a_yes_without_a_request_is_a_failure(mocks):
    assert trio.run(send, f"opsgenie://{TOKEN}") is None
    assert mocks.shown == [{"text": "disk full"}]
    assert "Apprise made no request" in trio.run(send, f"opsgenie://{TOKEN}?action=note").reason
    assert mocks.requests == 1


def test_the_pause_that_discord_asks_for_reaches_the_node(mocks):
    mocks.refusal = 429, {"message": "You are being rate limited."}, [("retry-after", "120")]
    failure = trio.run(send, URLS["discord"])
    assert failure.pause_s == 120
    assert "You are being rate limited" in failure.reason
    assert mocks.requests == 1


def test_a_recovery_is_no_emergency_even_if_the_url_asks_for_them(mocks):
    for each in (MESSAGES[0], MESSAGES[3]):
        assert trio.run(send, f"{URLS['pushover']}?priority=emergency", each) is None
    assert [each["level"] for each in mocks.shown] == [2, 0]
