"""Who may read and who may post, and the limits for wrong passwords and too many posts."""

import base64
from functools import cache
from hashlib import sha256
from math import inf

import pytest
import structlog.testing
import trio

from api import Feeds, HttpLimits, create_app
from api.access.grant import EVERYTHING, READING, Grant
from api.access.proxies import FORWARDED
from api.access.rates import BATCH_LINES_MAX
from api.access.rules import (
    GUESSES_BURST,
    GUESSES_PER_S,
    POSTS_PER_S,
    Access,
    Credentials,
)
from api.errors import Problem
from api.statistics import ServerStatistics
from tests.api.live import make_node


def digest(text: str) -> bytes:
    """Return the hash of a secret, which is what the node keeps."""
    return sha256(text.encode()).digest()


def basic(pair: str) -> str:
    """Return the Authorization header for a user and password."""
    return f"Basic {base64.b64encode(pair.encode()).decode()}"


FULL = Credentials("ann", digest("p:w"), digest("pen"), digest("eye"))
WRITERS = Credentials(write_token=digest("pen"))
READERS = Credentials(read_token=digest("eye"))


@cache
def policies():
    access = Access()

    async def declare():
        node = make_node()
        create_app(Feeds(node), HttpLimits(), ServerStatistics(), access)
        node.close()

    trio.run(declare)
    return access.policies


def code(
    access: Access,
    method: str,
    path: str,
    given: str | None = None,
    now_s: float = 0.0,
    address: str = "10.0.0.9",
    is_websocket: bool = False,
) -> str | None:
    """Check one request and return the error code, or None if it is allowed."""
    headers = [(b"host", b"127.0.0.1")]
    if given is not None:
        headers.append((b"authorization", given.encode("latin-1")))
    access.policies = policies()
    problem = access.admit(headers, method, path, address, now_s, is_websocket=is_websocket)
    return problem.code if isinstance(problem, Problem) else None


@pytest.mark.parametrize(
    ("given", "right"),
    [
        (basic("ann:p:w"), EVERYTHING),
        ("Bearer pen", EVERYTHING),
        ("bearer  pen ", EVERYTHING),
        (basic(":pen"), EVERYTHING),
        ("Bearer eye", READING),
        (basic(":eye"), READING),
        (basic("ann:pen"), EVERYTHING),
        (basic("phone:eye"), READING),
        (basic("ann:p:w").replace("Basic", "Bearer"), EVERYTHING),
        (basic("ann:p"), None),
        (basic("ann:"), None),
        (basic("ann"), None),
        (basic("Ann:p:w"), None),
        (basic(":p:w"), None),
        (basic(":"), None),
        ("Bearer", None),
        ("Bearer ", None),
        ("Bearer Pen", None),
        ("Bearer pen pen", None),
        ("Basic pen", None),
        ("Basic \xe2\x98", None),
        ("Basic =", None),
        ("Digest pen", None),
        (basic("ann:p:w").replace("Basic", "Digest"), None),
        ("pen", None),
        ("", None),
    ],
)
def test_credentials_are_good_for_what_was_set_and_nothing_else(given: str, right: Grant | None) -> None:
    """Valid are user and password, also as a Bearer token, and a token as Bearer or as a password. Apps such
    as ntfy insist on a user name, so it may be any."""
    assert FULL.right_of(given.encode("latin-1")) == right


@pytest.mark.parametrize("known", [FULL, READERS], ids=["all secrets", "only a read token"])
def test_the_read_token_makes_no_publisher_at_the_old_websocket(known: Credentials) -> None:
    assert not Access(credentials=known).is_publisher([(b"authorization", b"Bearer eye")])


@pytest.mark.parametrize("given", ["Bearer ", basic(":"), basic("ann:"), basic("ann:p")])
def test_a_password_that_is_not_set_cannot_be_guessed(given: str) -> None:
    """If no password or token is set, no credentials are right, not even empty ones."""
    assert Credentials().right_of(given.encode()) is None


READS = [
    ("GET", "/v1/records"),
    ("HEAD", "/v1/records/x"),
    ("GET", "/listAllRecentData"),
    ("POST", "/listAllRecentData"),
    ("GET", "/v1/node"),
    ("GET", "/v1/peers"),
    ("OPTIONS", "/v1/node"),
    ("GET", "/nowhere"),
]
WRITES = [
    ("POST", "/v1/records"),
    ("PUT", "/v1/records/x"),
    ("POST", "/postNewData"),
    ("POST", "/nowhere"),
    ("POST", "/listAllRecentData/"),
]


@pytest.mark.parametrize(("method", "path"), READS)
def test_reading_is_open_until_it_is_protected_by_itself(method: str, path: str) -> None:
    """A write token does not protect reading, but a read token does. Clients that may post may also read."""
    assert code(Access(), method, path) is None
    assert code(Access(credentials=WRITERS), method, path) is None
    for credentials in (READERS, FULL):
        assert code(Access(credentials=credentials), method, path) == "auth-required"
        assert code(Access(credentials=credentials), method, path, "Bearer eye") is None
    assert code(Access(credentials=FULL), method, path, "Bearer pen") is None


@pytest.mark.parametrize(("method", "path"), WRITES)
def test_writing_is_open_until_it_is_protected_by_itself(method: str, path: str) -> None:
    """A read token does not protect posting, and it is not enough to post where a write token is set."""
    assert code(Access(), method, path) is None
    assert code(Access(credentials=READERS), method, path) is None
    for credentials in (WRITERS, FULL):
        assert code(Access(credentials=credentials), method, path) == "auth-required"
        assert code(Access(credentials=credentials), method, path, "Bearer pen") is None
    assert code(Access(credentials=FULL), method, path, basic("ann:p:w")) is None
    assert code(Access(credentials=FULL), method, path, "Bearer eye") == "forbidden"


@pytest.mark.parametrize(
    ("address", "header", "is_allowed"),
    [
        ("127.0.0.1", b"accept", True),
        ("::1", b"accept", True),
        ("::ffff:127.0.0.1", b"accept", True),
        ("10.0.0.9", b"accept", False),
        *[("127.0.0.1", name, False) for name in sorted(FORWARDED)],
    ],
)
def test_without_a_password_only_the_own_machine_takes_records_back(
    address: str, header: bytes, is_allowed: bool
) -> None:
    """A stranger who may post may not remove what others have posted. A proxy on this machine may pass on the
    request of a stranger.

    The error names the setting that allows it.
    """
    headers = [(b"host", b"127.0.0.1"), (header, b"x")]
    problem = Access().admit(headers, "DELETE", "/v1/records/x", address, 0.0, is_websocket=False)
    assert isinstance(problem, Problem) != is_allowed
    if isinstance(problem, Problem):
        assert (problem.code, problem.status) == ("local-only", 403)
        assert "--open-retract" in problem.detail
    assert Access(open_retract=True).check_retract(headers, address) is None


def test_a_password_for_posting_is_enough_to_take_records_back() -> None:
    """If posting needs credentials, these also allow clients on other machines to retract records."""
    path = "/v1/records/x"
    for credentials in (WRITERS, FULL):
        assert code(Access(credentials=credentials), "DELETE", path) == "auth-required"
        assert code(Access(credentials=credentials), "DELETE", path, "Bearer pen") is None
    assert code(Access(credentials=FULL), "DELETE", path, "Bearer eye") == "forbidden"
    assert code(Access(credentials=READERS), "DELETE", path, "Bearer eye") == "local-only"


def test_a_websocket_is_a_reader_and_its_wrong_credentials_count() -> None:
    """The handshake counts as reading. Wrong credentials are refused even where none are needed."""
    assert code(Access(credentials=READERS), "GET", "/websocket", is_websocket=True) == "auth-required"
    assert code(Access(credentials=WRITERS), "GET", "/websocket", is_websocket=True) is None
    assert code(Access(credentials=WRITERS), "GET", "/websocket", "Bearer x", is_websocket=True) == (
        "auth-required"
    )


@pytest.mark.parametrize("path", ["/healthz", "/readyz", "/status"])
def test_health_stays_open_even_to_wrong_credentials(path: str) -> None:
    """Health checks always work, without credentials and with wrong ones."""
    access = Access(credentials=FULL)
    assert [code(access, "GET", path, given) for given in [None, *["Bearer x"] * 99]] == [None] * 100


def test_credentials_are_ignored_if_the_node_has_none() -> None:
    """A proxy may add credentials of its own, so a node without any secret ignores them."""
    assert code(Access(), "POST", "/v1/records", "Bearer x") is None


def test_two_credentials_in_one_request_are_wrong() -> None:
    """A proxy may have checked the other header, so two Authorization headers are refused."""
    headers = [(b"host", b"127.0.0.1"), *[(b"authorization", b"Bearer pen")] * 2]
    problem = Access(credentials=FULL).admit(headers, "GET", "/v1/node", "10.0.0.9", 0.0, is_websocket=False)
    assert isinstance(problem, Problem)
    assert problem.code == "auth-required"


def test_the_challenge_lists_the_accepted_credentials() -> None:
    """The header WWW-Authenticate makes browsers ask for a password (RFC 9110 section 11.6.1)."""
    assert FULL.challenge == 'Basic realm="dayfly", charset="UTF-8", Bearer realm="dayfly"'
    assert Credentials("a", digest("b")).challenge == 'Basic realm="dayfly", charset="UTF-8"'


def test_wrong_passwords_are_limited_for_each_address() -> None:
    """After too many wrong credentials, right ones are refused for a while too.

    Otherwise an attacker could still see which guess was right.
    """
    statistics = ServerStatistics()
    access = Access(credentials=FULL, statistics=statistics)
    # sent without credentials, so it does not count as a guess
    assert code(access, "GET", "/v1/node") == "auth-required"
    for _ in range(GUESSES_BURST):
        assert code(access, "GET", "/v1/node", "Bearer guess") == "auth-required"
    assert code(access, "GET", "/v1/node", "Bearer guess") == "too-many"
    assert code(access, "GET", "/v1/node", "Bearer eye") == "too-many"
    assert code(access, "GET", "/v1/node", "Bearer eye", address="10.0.0.8") is None
    assert code(access, "GET", "/v1/node", "Bearer eye", now_s=1 / GUESSES_PER_S) is None
    assert statistics.requests_unauthorized == GUESSES_BURST + 3


def test_wrong_passwords_are_logged_once_a_minute() -> None:
    """The log names the address that sends wrong passwords, once a minute, but not the passwords."""
    access = Access(credentials=FULL)
    with structlog.testing.capture_logs() as logs:
        for number in range(200):
            code(access, "GET", "/v1/node", "Bearer guess", now_s=number * 0.5)
    assert [(log["event"], log["address"]) for log in logs] == [
        ("a client sent a wrong password or token", "10.0.0.9"),
        ("a client sent a wrong password or token", "10.0.0.9"),
    ]
    assert "guess" not in str(logs)


def take(
    access: Access,
    count: int,
    address: str,
    content_type: bytes = b"text/plain",
    path: str = "/v1/records",
) -> str | None:
    """Post `count` times a body of three lines. Return the code and waiting time of the first refusal."""
    for _ in range(count):
        try:
            access.charge_post(address, path, content_type, b"1\n2\n3", 0.0)
        except Problem as problem:
            return f"{problem.code} {problem.headers['retry-after']}"
    return None


def test_the_line_end_of_a_batch_is_no_record() -> None:
    """A batch of one line with a line end counts as one record."""
    access = Access(posts_per_s=6)
    for _ in range(6):
        access.charge_post("10.0.0.1", "/v1/records", b"application/x-ndjson", b'{"raw":"hi"}\n', 0.0)
    assert take(access, 1, "10.0.0.1") == "too-many 1"


@pytest.mark.parametrize(
    ("body", "records"),
    [
        (b"", 0),
        (b"\n" * 8_000_000, 1),  # lines after the last allowed one are not counted
        (b"\r\n" * 100, 0),
        (b"1\n\n2\n\n", 2),
        (b"1\n" * (BATCH_LINES_MAX - 1), BATCH_LINES_MAX - 1),
        (b"1\n" * BATCH_LINES_MAX, BATCH_LINES_MAX),
        (b"1\n" * BATCH_LINES_MAX + b"1", BATCH_LINES_MAX + 1),
        (b"1\n" * 4_000_000, BATCH_LINES_MAX + 1),
    ],
    ids=["none", "ends", "crlf", "gaps", "below", "full", "beyond", "far"],
)
def test_a_batch_is_charged_what_can_become_records(body: bytes, records: int) -> None:
    """The rate limit ignores empty lines of a batch.

    In a batch with too many lines, only one more than the maximum is counted, so the waiting time stays
    limited.
    """
    access = Access(posts_per_s=1)
    access.charge_post("10.0.0.1", "/v1/records", b"application/x-ndjson", body, 0.0)
    wait_s = int((take(access, 1, "10.0.0.1") or "too-many 0").split()[1])
    assert wait_s == records


@pytest.mark.parametrize("path", ["/postNewData", "/v1/records/id"])
def test_a_body_is_one_record_where_there_are_no_batches(path: str) -> None:
    """Routes without batches count each body as one record, whatever its content type is."""
    access = Access(posts_per_s=6)
    assert take(access, 6, "10.0.0.1", b"application/x-ndjson", path) is None
    assert take(access, 1, "10.0.0.1", b"application/x-ndjson", path) == "too-many 1"


def test_doubled_slashes_do_not_make_a_batch_count_as_one_record() -> None:
    """The router drops them, so the batch is stored all the same."""
    access = Access(posts_per_s=6)
    assert take(access, 2, "10.0.0.1", b"application/x-ndjson", "//v1/records") is None
    assert take(access, 1, "10.0.0.1") == "too-many 1"


def test_posts_are_counted_by_record_and_address() -> None:
    """Each line of a batch counts as a record. Beyond the rate, the answer says how long to wait."""
    statistics = ServerStatistics()
    access = Access(posts_per_s=6, statistics=statistics)
    assert take(access, 6, "10.0.0.1") is None
    assert take(access, 1, "10.0.0.1") == "too-many 1"
    assert code(access, "POST", "/v1/records", address="10.0.0.1") == "too-many"
    assert code(access, "GET", "/v1/records", address="10.0.0.1") is None
    assert take(access, 2, "10.0.0.2", b"Application/X-NDJSON; charset=utf-8") is None
    assert take(access, 1, "10.0.0.2", b"application/x-ndjson") == "too-many 1"
    assert statistics.posts_limited == 3


def test_by_default_only_other_machines_are_limited() -> None:
    """Clients on this machine have no limit by default. A limit that the user sets applies to all."""
    access = Access(posts_per_s=None)
    assert take(access, int(POSTS_PER_S) + 1, "127.0.0.1") is None
    assert take(access, int(POSTS_PER_S), "10.0.0.1") is None
    assert take(access, 1, "10.0.0.1") == "too-many 1"
    assert take(Access(posts_per_s=1), 2, "127.0.0.1") == "too-many 1"
    assert take(Access(posts_per_s=inf), 10_000, "10.0.0.1") is None


@pytest.mark.parametrize("method", ["POST", "OPTIONS", "GET"])
def test_a_foreign_origin_is_logged_once_with_its_fix(method: str) -> None:
    access = Access(origins_allowed=frozenset({"http://friend"}))

    def logged(origin: bytes, host: bytes = b"localhost", method: str = method, query: bytes = b"") -> str:
        headers = [(b"host", host), (b"origin", origin)]
        with structlog.testing.capture_logs() as lines:
            access.admit(headers, method, "/v1/records", "10.0.0.9", 0.0, is_websocket=False, query=query)
        return "".join(line["reason"] for line in lines)

    assert logged(b"http://localhost") == logged(b"http://friend") == ""
    assert logged(b"http://localhost:8081", method="GET", query=b"result=1f") == ""
    assert "--http-host" in logged(b"http://other", host=b"other")
    reason = logged(b"http://localhost:5173")
    assert "http://localhost:5173" in reason
    assert "--http-origin" in reason
    assert logged(b"http://localhost:5174") == ""
