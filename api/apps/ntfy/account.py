"""The routes with which the ntfy app and Home Assistant check a server before they use it."""

import msgspec
from quart import Blueprint, Response, request

from api.access.credentials import secret_in
from api.access.grant import Need, current_grant, needs
from api.access.policy import Exemption, exempt
from api.access.rules import Credentials
from api.errors import NtfyProblemView
from api.http.reply import json_response
from api.openapi.declare import JSON, ResponseDoc, operation
from node.node import Node

# The user name if the node needs no credentials.
ANONYMOUS = "*"

ANSWER_HEADERS = {"content-type": JSON, "cache-control": "no-store"}


class HealthView(msgspec.Struct, frozen=True):
    """Says that the node runs."""

    healthy: bool = True


class AccountStatsView(msgspec.Struct, frozen=True):
    """The usage counters of an ntfy account. They are always 0, and exist only because the client Home
    Assistant requires these fields.
    """

    messages: int = 0
    messages_remaining: int = 0
    emails: int = 0
    emails_remaining: int = 0
    calls: int = 0
    calls_remaining: int = 0
    reservations: int = 0
    reservations_remaining: int = 0
    attachment_total_size: int = 0
    attachment_total_size_remaining: int = 0


class AccountView(msgspec.Struct, frozen=True):
    """The user that a client has logged in as. `*` means that the client needs no credentials."""

    username: str
    stats: AccountStatsView = AccountStatsView()


class AccountTokenView(msgspec.Struct, frozen=True):
    """A token with which a client can log in."""

    token: str


class StatisticsView(msgspec.Struct, frozen=True):
    """How many records clients have posted to this node since it started, and how many a second."""

    messages: int
    messages_rate: float


def make_blueprint(node: Node, credentials: Credentials) -> Blueprint:
    routes = Blueprint("ntfy_account", __name__)

    @routes.get("/v1/health")
    @needs(Need.PUBLIC)
    @operation(ResponseDoc(200, "The node runs.", {JSON: HealthView}), refusal=NtfyProblemView)
    async def health() -> Response:
        """Check that the node is running. This route is for clients of the notification service ntfy."""
        return json_answer(HealthView())

    @routes.get("/v1/stats")
    @needs(Need.READ_EVERYTHING)
    @operation(ResponseDoc(200, "The counters.", {JSON: StatisticsView}), refusal=NtfyProblemView)
    async def stats() -> Response:
        """Count the posted records. This route is for clients of the notification service ntfy."""
        count = node.admission.totals["accepted"]
        age_s = max((node.wall_ms() - node.started.wall_ms) / 1000, 1.0)
        return json_answer(StatisticsView(count, count / age_s))

    @routes.get("/v1/account")
    @needs(Need.ANY)
    @operation(ResponseDoc(200, "The user.", {JSON: AccountView}), refusal=NtfyProblemView)
    async def account() -> Response:
        """Show who is logged in. The ntfy client in Home Assistant needs this route."""
        user = request.authorization.username if request.authorization else None
        name = (user or "dayfly") if _given(credentials) else ANONYMOUS
        return json_answer(AccountView(current_grant().name or name))

    @routes.post("/v1/account/token")
    @needs(Need.ANY)
    @exempt(Exemption.READS_ONLY)
    @operation(ResponseDoc(200, "The token.", {JSON: AccountTokenView}), refusal=NtfyProblemView)
    async def token() -> Response:
        """Get a token to log in with. It is the client's own secret; no new one is made."""
        return json_answer(AccountTokenView(_given(credentials)))

    return routes


def json_answer(view: msgspec.Struct) -> Response:
    return json_response(view, ANSWER_HEADERS)


def _given(credentials: Credentials) -> str:
    """Return the request's credentials, or an empty string if the node needs none."""
    grant = current_grant()
    if not (credentials.protect_writing or credentials.protect_reading or grant.name or grant.is_admin):
        return ""
    authorization = request.headers.get("authorization", "")
    if grant.key:
        return secret_in(authorization.encode("latin-1")).decode("latin-1")
    # `Access` has already checked them, and accepts a user and password in this form, too.
    return authorization.strip().partition(" ")[2].strip()
