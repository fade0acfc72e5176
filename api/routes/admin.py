"""`/v1/admin/`: reload, stop, invite and rekey. `api/access` admits only the administrator's token."""

from collections.abc import Callable
from typing import Protocol

import msgspec
from quart import Blueprint, Response, request

from api.access.grant import Need, needs
from api.access.policy import ADMIN_PATHS_PREFIX, Exemption, exempt
from api.errors import Problem
from api.http.reply import json_response
from api.http.state import CURRENT_SLOT
from api.openapi.declare import JSON, TEXT, Parameter, ResponseDoc, operation
from node.schema.admin import InviteRequest, InviteView, RekeyRequest, RekeyView

_HEADERS = {"content-type": JSON, "cache-control": "no-store"}
_CHALLENGE = Parameter("challenge", "query", "A random text.", TEXT)


class ReloadError(Exception):
    """Something was not reloaded. The message says what and why."""


class InviteError(Exception):
    """The message names the cause and the fix."""


class Process(Protocol):
    """The process that runs the node."""

    def prove(self, challenge: str, host: str, port: int) -> str: ...

    def reload(self) -> str:
        """Return what is in use now. Raises ReloadError."""

    def stop(self) -> None: ...

    def invite(self, asked: InviteRequest) -> InviteView:
        """Raises InviteError."""

    async def rekey(self, asked: RekeyRequest) -> RekeyView:
        """Raises InviteError."""


class ProofView(msgspec.Struct, frozen=True):
    """HMAC-SHA256 of `HOST PORT CHALLENGE` under the administrator's token, in hex. HOST and PORT are the
    node's end of the connection."""

    proof: str


class DoneView(msgspec.Struct, frozen=True):
    """What the node did, for people."""

    detail: str


def make_blueprint(process: Process | None) -> Blueprint:
    """Without `process`, as in a program that embeds the application, the routes answer 404."""
    blueprint = Blueprint("admin", __name__)

    def own() -> Process:
        if process is None:
            raise Problem("not-found", "this node was not started by `dayfly up`")
        return process

    @blueprint.get(f"{ADMIN_PATHS_PREFIX}proof")  # asked before a command dares to send the token
    @needs(Need.PUBLIC)
    @exempt(Exemption.PROBE)
    @operation(
        ResponseDoc(200, "The proof.", {JSON: ProofView}), problems=("not-found",), parameters=(_CHALLENGE,)
    )
    async def prove() -> Response:
        """Prove that this node knows its administrator's token.

        Local commands check this before they send the token, because another program may have the port.
        """
        if slot := CURRENT_SLOT.get(None):  # The proof holds only for this connection.
            slot.expects_request = True
        host, port = request.scope["server"] or ("", 0)
        return json_response(
            ProofView(own().prove(request.args.get("challenge", ""), host, port or 0)), _HEADERS
        )

    @blueprint.post(f"{ADMIN_PATHS_PREFIX}reload")
    @needs(Need.ADMIN)
    @operation(ResponseDoc(200, "Reloaded.", {JSON: DoneView}), problems=("cannot-reload", "not-found"))
    async def reload() -> Response:
        """Read the files with keys and tokens again, as on SIGHUP. Needs the administrator's token.

        After an error in a file, its old content stays. `dayfly reload` calls this route.
        """
        try:
            return json_response(DoneView(own().reload()), _HEADERS)
        except ReloadError as error:
            raise Problem("cannot-reload", str(error)) from None

    @blueprint.post(f"{ADMIN_PATHS_PREFIX}stop")
    @needs(Need.ADMIN)
    @operation(ResponseDoc(200, "The node is stopping.", {JSON: DoneView}), problems=("not-found",))
    async def stop() -> Response:
        """Stop the node, as on SIGTERM. Needs the administrator's token."""
        own().stop()
        return json_response(DoneView("stopping"), _HEADERS)

    _add_member_routes(blueprint, own)
    return blueprint


def _add_member_routes(blueprint: Blueprint, own: Callable[[], Process]) -> None:
    problems = ("bad-json", "cannot-invite", "not-found")

    @blueprint.post(f"{ADMIN_PATHS_PREFIX}invite")
    @needs(Need.ADMIN)
    @operation(
        ResponseDoc(200, "The invitation.", {JSON: InviteView}), problems=problems, body={JSON: InviteRequest}
    )
    async def invite() -> Response:
        """Invite one machine into the cluster. Needs the administrator's token.

        The line works once, and replaces this node's earlier ones. `dayfly invite` calls this route.
        """
        try:
            return json_response(own().invite(await _body(InviteRequest)), _HEADERS)
        except InviteError as error:
            raise Problem("cannot-invite", str(error)) from None

    @blueprint.post(f"{ADMIN_PATHS_PREFIX}rekey")
    @needs(Need.ADMIN)
    @operation(
        ResponseDoc(200, "The new key.", {JSON: RekeyView}), problems=problems, body={JSON: RekeyRequest}
    )
    async def rekey() -> Response:
        """Replace the cluster key, and revoke the named tokens. Needs the administrator's token.

        `dayfly rekey` and `dayfly join --rekey` call this route.
        """
        try:
            return json_response(await own().rekey(await _body(RekeyRequest)), _HEADERS)
        except InviteError as error:
            raise Problem("cannot-invite", str(error)) from None


async def _body[T](kind: type[T]) -> T:
    try:
        return msgspec.json.decode(await request.get_data(as_text=False), type=kind)
    except (ValueError, RecursionError) as error:
        raise Problem("bad-json", str(error)) from None
