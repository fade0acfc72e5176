"""The state of the destinations, and every warning that an alert might reach nobody."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain

from msgspec.structs import replace

from api.access.grant import Grant
from cluster.engine.contacts import WAKING_S
from node.apps.alerts.checks.state import KnownCheck
from node.apps.alerts.members.notices import series_name
from node.apps.alerts.notify.message import priority_in
from node.apps.alerts.notify.rule import MACHINE_DOWN_PRIORITY, Rule
from node.inputs.names import join_names
from node.node import Node
from node.schema.notify import RuleView, SenderView, WarningView

_NAMED_MAX = 3


def rule_view(node: Node, key: str, rule: Rule) -> RuleView:
    settings = rule.name, rule.shown_url, list(rule.prefixes), rule.min_priority, rule.every_ms
    sender = node.forwarder.senders.get(key)
    if sender is None:
        return RuleView(
            *settings,
            state="failing",
            sender="",
            nodes=[],
            waiting=0,
            last_success=None,
            last_error="",
            last_error_at=None,
        )
    status = sender.status()
    return RuleView(
        *settings,
        state=status.state,
        sender=status.sender,
        nodes=[SenderView(name, error) for name, error in status.nodes],
        waiting=status.waiting,
        last_success=status.last_success,
        last_error=status.last_error,
        last_error_at=status.last_error_at,
        reason=status.reason.code,
        reason_text=status.reason.text,
        expired=status.expired,
        recipient_error=status.missed,
    )


def is_starting(view: RuleView) -> bool:
    """Whether the line is empty only because this node has not joined it yet. Later, that is a failure."""
    return view.state == "up" and not view.nodes


def rule_views(node: Node) -> list[RuleView]:
    views = (rule_view(node, key, sender.rule) for key, sender in node.forwarder.senders.items())
    return sorted(views, key=lambda view: view.name)


def shown_to(grant: Grant, views: Sequence[RuleView]) -> Sequence[RuleView]:
    """Return the views, without their URLs unless the client is the administrator. Errors have them too."""
    return views if grant.is_admin else [_without_url(view) for view in views]


def _without_url(view: RuleView) -> RuleView:
    def masked(error: str) -> str:
        return error.replace(view.url, "the service")

    nodes = [SenderView(each.name, masked(each.error)) for each in view.nodes]
    scheme = view.url.partition("://")[0]  # a warning depends on it
    return replace(
        view,
        url=scheme,
        nodes=nodes,
        last_error=masked(view.last_error),
        recipient_error=masked(view.recipient_error),
    )


def warnings(
    node: Node, views: Sequence[RuleView], checks: Iterable[KnownCheck] | None = None
) -> list[WarningView]:
    """Return why an alert might reach nobody. `checks` are all checks, if the caller has read them."""
    checks = [*(node.checks.under("", "", node.wall_ms()) if checks is None else checks)]
    members = node.cluster.registry.machines
    values = [(node.id.hex(), members.own), *((machine.node, machine.value) for machine in members.others())]
    watched = [(id, value.name) for id, value in values if value and value.down_after_ms]
    others = {machine.value.name: machine.is_present for machine in members.others()}
    found = [warning for view in views for warning in _of_rule(view, others)]
    # A demo shows the notices about its nodes on its own screen.
    to_forward = set[str]() if node.config.is_demo else {name for _, name in watched}
    found += [*_unforwarded(node, to_forward, checks), *_unwatched(node, views, watched)]
    planned = (plan.name for plan in node.plans.scheduler.index.under("") if plan.raw)
    if names := unsignable(node, chain((check.name for check in checks), planned)):
        why = f"nothing is sent for {join_names(names, _NAMED_MAX)}, whose prefix is not in --unsigned"
        found.insert(0, WarningView(why, "add it on every node, or end each with: dayfly retract NAME"))
    return found


def unsignable(node: Node, names: Iterable[str]) -> list[str]:
    """Return the names for which nodes cannot sign. Checks and plans outlast the removal of their prefix."""
    if node.config.validator != "ed25519":
        return []
    return sorted(name for name in set(names) if not node.plans.can_sign(name))


def _of_rule(view: RuleView, others: Mapping[str, bool] = {}) -> Iterator[WarningView]:
    """Yield the warnings about one destination. `others` says for each other member whether it runs."""
    able = [each.name for each in view.nodes if not each.error]
    errors = "; ".join(f"{each.name}: {each.error}" for each in view.nodes if each.error)
    test = f"try it with: dayfly notify test {view.name}"
    if view.recipient_error:
        found = f"a recipient of the destination {view.name} gets no alerts ({view.recipient_error})"
        yield WarningView(found, f"fix it or take it out of the URL, and {test}")
    if is_starting(view):
        fix = f"wait; a node that has started or woken waits up to {WAKING_S:g} s for machines that are away"
        yield WarningView(f"no node serves the destination {view.name} yet", fix)
    elif not view.nodes:
        fix = "wait until this node has caught up; Apprise's URLs need dayfly[notify] on the nodes"
        yield WarningView(f"no node can serve the destination {view.name}", fix)
    elif view.state == "failing":
        found = f"the destination {view.name} fails ({view.last_error or errors})"
        yield WarningView(found, f"check the service and the URL, and {test}")
    elif len(able) < 2 <= len(view.nodes):
        # Only the sender tries again, so the errors of the others outlast an outage of the service.
        who = f"only {able[0]}" if able else "no node"
        found = f"{who} is known to serve the destination {view.name}"
        found += f"; the others failed at their last try ({errors})"
        yield WarningView(found, f"a test that passes clears this: dayfly notify test {view.name}")
    elif len(view.nodes) < 2:
        needs = "" if view.url.startswith(("http", "ntfy+")) else "; it needs dayfly[notify]"
        if any(others.values()):
            fix = f"a node that has just started joins within {WAKING_S:g} s{needs}"
        elif others:
            fix = f"start {' or '.join(sorted(others)[:_NAMED_MAX])}, or check the network"
        else:
            fix = f"start another node, or add one with `dayfly invite`{needs}"
        yield WarningView(f"only {view.nodes[0].name} can serve the destination {view.name}", fix)


def _unforwarded(node: Node, watched: set[str], checks: Iterable[KnownCheck]) -> Iterator[WarningView]:
    """Yield a warning if some checks or watched machines have alarms that no rule takes."""
    rules = [sender.rule for sender in node.forwarder.senders.values()]
    alarms = [(series_name(name), MACHINE_DOWN_PRIORITY) for name in sorted(watched)]
    alarms += [(status.name, priority_in(status.check.attributes)) for status in checks]
    names = [name for name, level in alarms if not any(rule.takes(name, level, True) for rule in rules)]
    if names:
        named = join_names(names, _NAMED_MAX)
        fix = "add one without filters: dayfly notify add phone ntfy+https://ntfy.sh/TOPIC"
        if not node.tokens.has_table:
            fix = f"give the node a cluster key with `dayfly init`, then {fix}"
        yield WarningView(f"no destination gets the alarms of {named}", fix)


def _unwatched(
    node: Node, views: Sequence[RuleView], watched: list[tuple[str, str]]
) -> Iterator[WarningView]:
    """Yield a warning if fewer than two watched machines can send.

    Only a watched machine reports another one, and a node that is not watched may be away.
    `watched` has the id of each machine's node, and its name.
    """
    senders = node.forwarder.senders.values()
    reporting = set[str]()
    for sender in senders:
        if any(sender.rule.takes(series_name(name), MACHINE_DOWN_PRIORITY, True) for _, name in watched):
            reporting.add(sender.rule.name)
    relevant = [view for view in views if view.name in reporting] or views
    rules = {view.name for view in relevant}
    in_line = {id for sender in senders if sender.rule.name in rules for id in sender.nodes_in_line()}
    able = [name for id, name in watched if id in in_line]
    if views and len(able) < 2 and not any(map(is_starting, relevant)):
        who = f"{min(able)} is the only watched machine that" if able else "no watched machine"
        found = f"{who} can send, so nobody may report a machine that goes down"
        if len(watched) < 2:
            fix = "set --down-after 30s on two machines that stay on, and restart their nodes"
        else:
            unable = sorted({name for id, name in watched if id not in in_line})
            fix = f"check {', '.join(unable)} with `dayfly peers` and `dayfly notify test`"
        yield WarningView(found, fix)
