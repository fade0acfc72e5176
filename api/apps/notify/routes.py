"""The routes of `/v1/notify`, to which `api/access` admits only the administrator, and `/v1/warnings`."""

from typing import Final

import msgspec
from msgspec import UNSET, UnsetType
from msgspec.structs import replace
from quart import Blueprint, Response

from api.access.grant import Need, current_grant, needs
from api.access.policy import NOTIFY_PATH
from api.apps.notify.adding import add_rule, end_heartbeat, rules_named, wait_until
from api.apps.notify.peer_warnings import peer_warnings
from api.apps.notify.views import rule_views, shown_to, warnings
from api.away import away_among
from api.errors import Problem
from api.http.params import parse_json
from api.http.reply import json_response
from api.openapi.declare import JSON, TEXT, Parameter, ResponseDoc, operation
from api.publish import wait_for_registry
from api.routes.catching_up import await_registry, require_ready
from api.routes.posting import body_bytes
from node.apps.alerts.members.health import FILES, TOKEN, subject_of
from node.apps.alerts.notify.rule import RULE, Rule
from node.apps.alerts.status.registry import DAMAGE, registry_warnings
from node.apps.alerts.status.troubles import shown_troubles, trouble_warning
from node.node import Node
from node.replication.unsent_posts import describe_loss, loss_fix
from node.schema.notify import (
    NAME_PATTERN,
    AddedRuleView,
    NewRule,
    RemovedRuleView,
    RulesView,
    SenderView,
    TestedRuleView,
    WarningsView,
    WarningView,
    name_error,
)

# A node may first have to finish another request. Each ends within 30 s.
TEST_S_MAX: Final = 65.0

_HEADERS: Final = {"content-type": JSON, "cache-control": "no-store"}
_NAME: Final = Parameter("name", "path", "The name of the destination.", {**TEXT, "pattern": NAME_PATTERN})
_DECODER: Final = msgspec.json.Decoder(NewRule)


def make_blueprint(node: Node) -> Blueprint:
    routes = Blueprint("notify", __name__)
    _add_changes(routes, node)

    @routes.get(NOTIFY_PATH)
    @needs(Need.ADMIN)
    @operation(ResponseDoc(200, "The destinations.", {JSON: RulesView}))
    async def list_rules() -> Response:
        """List the destinations and their state. Needs the administrator's token."""
        await await_registry(node)
        views = rule_views(node)
        return json_response(RulesView(views, [str(each) for each in warnings(node, views)]), _HEADERS)

    @routes.post(f"{NOTIFY_PATH}/<name>/test")
    @needs(Need.ADMIN)
    @operation(
        ResponseDoc(200, "The results, also if a node has failed.", {JSON: TestedRuleView}),
        problems=("not-found", "catching-up"),
        parameters=(_NAME,),
    )
    async def test_rule(name: str) -> Response:
        """Test a destination. Needs the administrator's token.

        Each node that can send to it sends one message. The status is 200 even if one fails, so read `ok`.
        """
        return json_response(await _test(node, name), _HEADERS)

    @routes.get("/v1/warnings")
    @needs(Need.READ_EVERYTHING)
    @operation(ResponseDoc(200, "The warnings.", {JSON: WarningsView}), example="curl {node}/v1/warnings")
    async def list_warnings() -> Response:
        """List the reasons why an alert might reach nobody, each with its fix."""
        views = shown_to(current_grant(), rule_views(node))
        registry = node.cluster.registry
        damage = DAMAGE if registry.has_lost_entries else None
        failed_parts = dict(node.bus.guard.failures)
        found = WarningsView(warnings(node, views), registry_warnings(registry), damage, failed_parts)
        if lost_ms := node.cluster.unsent.lost_ms:
            unsent = WarningView(f"this node {describe_loss(lost_ms)}", loss_fix(node.name))
            found = replace(found, unsent=unsent)
        node.health.update(node.wall_ms())
        found = replace(found, tokens=_warnings_of(node, TOKEN), files=_warnings_of(node, FILES))
        found = replace(found, machines=peer_warnings(node, node.cluster.status().peers) or UNSET)
        return json_response(found, _HEADERS)

    return routes


def _warnings_of(node: Node, subject: str) -> list[WarningView] | UnsetType:
    troubles = [each for each in shown_troubles(node.health.own) if subject_of(each.kind) == subject]
    return [trouble_warning(node.name, each) for each in troubles] or UNSET


def _add_changes(routes: Blueprint, node: Node) -> None:
    @routes.put(f"{NOTIFY_PATH}/<name>")
    @needs(Need.ADMIN)
    @operation(
        ResponseDoc(200, "The destination is added.", {JSON: AddedRuleView}),
        problems=("bad-json", "cannot-notify", "test-failed", "catching-up", "wrong-clock", "not-durable"),
        parameters=(_NAME,),
        body={JSON: NewRule},
    )
    async def put_rule(name: str) -> Response:
        """Add a destination to which the cluster forwards alerts. Needs the administrator's token."""
        new = parse_json(await body_bytes(), _DECODER)
        await _prepare(node, name)
        if error := node.admission.clock_error(node.wall_ms()):
            raise Problem("wrong-clock", f"{error}; nothing has changed; set the clock, or use another node")
        return json_response(await add_rule(node, name, new), _HEADERS)

    @routes.delete(f"{NOTIFY_PATH}/<name>")
    @needs(Need.ADMIN)
    @operation(
        ResponseDoc(200, "Removed on the nodes that have confirmed.", {JSON: RemovedRuleView}),
        problems=("not-found", "catching-up", "not-durable"),
        parameters=(_NAME,),
    )
    async def delete_rule(name: str) -> Response:
        """Remove a destination. Needs the administrator's token.

        The alarm that its heartbeats have scheduled at ntfy is cancelled.
        """
        rules = await _existing(node, name)
        keys = [f"{RULE}/{key}" for key in rules]
        registry = node.cluster.registry
        registry.write([registry.table.tombstone(key, node.wall_ms()) for key in keys])
        await wait_for_registry(node)
        unconfirmed = (await registry.confirm(keys)).unconfirmed
        found = [await end_heartbeat(node, rule) for rule in rules.values()]
        away = away_among(node, unconfirmed)
        return json_response(
            RemovedRuleView(name, list(unconfirmed), away, list(filter(None, found))), _HEADERS
        )


async def _prepare(node: Node, name: str) -> None:
    if error := name_error(name):
        raise Problem("bad-request", error)
    await require_ready(node)


async def _existing(node: Node, name: str) -> dict[str, Rule]:
    await _prepare(node, name)
    if not (rules := rules_named(node, name)):
        raise Problem("not-found", f"there is no destination {name}; `dayfly notify list` shows the names")
    return rules


async def _test(node: Node, name: str) -> TestedRuleView:
    keys = await _existing(node, name)
    senders = [node.forwarder.senders[key] for key in keys if key in node.forwarder.senders]
    asked = [(sender, sender.request_test(node.now())) for sender in senders]

    def results() -> list[tuple[str, str | None]]:
        return [result for sender, id in asked for result in sender.test_results(id).items()]

    await wait_until(lambda: all(error is not None for _, error in results()), TEST_S_MAX)
    silent = f"no result within {TEST_S_MAX:.0f} s"
    nodes = [SenderView(sender, silent if error is None else error) for sender, error in results()]
    return TestedRuleView(name, bool(nodes) and not any(each.error for each in nodes), nodes)
