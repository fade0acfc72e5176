"""The route `/v1/status`, and the dismissal of the damage that it reports."""

from quart import Blueprint, Response

from api.access.grant import Need, current_grant, needs
from api.apps.status.board import Board
from api.errors import Problem
from api.http.reply import not_modified
from api.openapi.declare import JSON, NOT_MODIFIED, ResponseDoc, operation
from api.publish import wait_for_registry
from node.node import Node
from node.schema.status import Status


def make_blueprint(node: Node) -> Blueprint:
    routes = Blueprint("overview", __name__)
    board = Board(node)

    @routes.get("/v1/status")
    @needs(Need.READ)
    @operation(
        ResponseDoc(200, "The status, also if it is bad.", {JSON: Status}, {"ETag": "Digest of the body."}),
        NOT_MODIFIED,
        example="curl {node}/v1/status",
    )
    async def show_status() -> Response:
        """Show whether everything is fine: checks, machines and destinations.

        A client sees the checks that it may read, and the machines whose `nodes/NAME` it may read.
        Destinations and their warnings need the right to read everything."""
        body, tag = board.answer(current_grant())
        headers = {"content-type": JSON, "cache-control": "no-cache", "etag": f'"{tag}"'}
        return not_modified(headers) or Response(body, 200, headers)

    @routes.delete("/v1/warnings/damage")
    @needs(Need.READ_EVERYTHING, Need.FLAGS)
    @operation(
        ResponseDoc(204, "The node reports no damage."),
        problems=("not-durable", "local-only"),
        example="curl -X DELETE {node}/v1/warnings/damage",
    )
    async def dismiss_damage() -> Response:
        """Accept what damage or an outage has cost this node, so that its status can be fine again.

        It needs the right to retract everything. `dayfly doctor --dismiss-damage` calls this route."""
        grant = current_grant()
        if not grant.may_retract(""):
            raise grant.refusal("dismiss damage; that needs the right to retract everything")
        node.cluster.registry.dismiss_loss()
        try:
            await node.dismiss_lost_records()
        except OSError as error:
            raise Problem("not-durable", f"{error}; the warning may return when this node restarts") from None
        await wait_for_registry(node)
        return Response(b"", 204)

    return routes
