"""The state of the notification rules, and every warning that an alert might reach nobody."""

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from api.access.grant import Grant
from cluster.engine.contacts import WAKING_S
from node.checks.state import Status
from node.client.notify_messages import RuleView, SenderView, WarningView
from node.inputs.priority import priority_level
from node.members.notices import series_name
from node.node import Node
from node.notify.rule import Rule

_NAMED_MAX = 3
_DOWN_PRIORITY = 4


def rule_view(node: Node, key: str, rule: Rule) -> RuleView:
    settings = rule.name, rule.shown_url, list(rule.prefixes), rule.min_priority, rule.every_ms
    if (line := node.forwarder.lines.get(key)) is None:
        return RuleView(*settings, "failing", "", [], 0, None, "", None)
    it = line.view(node.now())
    nodes = [SenderView(*each) for each in it.nodes]
    return RuleView(
        *settings, it.state, it.sender, nodes, it.waiting, it.last_success, it.last_error, it.last_error_at
    )


def is_starting(view: RuleView) -> bool:
    """Whether the line is empty only because this node has not joined it yet. Later, that is a failure."""
    return view.state == "up" and not view.nodes


def rule_views(node: Node) -> list[RuleView]:
    views = (rule_view(node, key, line.rule) for key, line in node.forwarder.lines.items())
    return sorted(views, key=lambda view: view.name)


def shown_to(grant: Grant, views: Sequence[RuleView]) -> Sequence[RuleView]:
    """Only the administrator learns where a rule sends. Errors begin with that URL too."""
    return views if grant.is_admin else [_without_url(view) for view in views]


def _without_url(view: RuleView) -> RuleView:
    def told(error: str) -> str:
        return error.replace(view.url, "the service")

    nodes = [SenderView(each.name, told(each.error)) for each in view.nodes]
    scheme = view.url.partition("://")[0]  # a warning depends on it
    return replace(view, url=scheme, nodes=nodes, last_error=told(view.last_error))


def warnings(
    node: Node, views: Sequence[RuleView], checks: Iterable[Status] | None = None
) -> list[WarningView]:
    """`checks` are all checks, if the caller has read them already."""
    checks = node.checks.under("", "", node.wall_ms()) if checks is None else checks
    members = node.cluster.registry.machines
    values = filter(None, (members.own, *(machine.value for machine in members.others())))
    watched = {value.name for value in values if value.down_after_ms}
    found = [warning for view in views for warning in _of_rule(view)]
    return [*found, *_untaken(node, watched, checks), *_unwatched(node, views, watched)]


def _of_rule(view: RuleView) -> Iterator[WarningView]:
    able = [each.name for each in view.nodes if not each.error]
    errors = "; ".join(f"{each.name}: {each.error}" for each in view.nodes if each.error)
    test = f"try it with: dayfly notify test {view.name}"
    if is_starting(view):
        fix = f"wait; a node that has started or woken waits up to {WAKING_S:g} s for machines that are away"
        yield WarningView(f"no node serves the rule {view.name} yet", fix)
    elif not view.nodes:
        fix = "wait until this node has caught up; Apprise's URLs need dayfly[notify] on the nodes"
        yield WarningView(f"no node can serve the rule {view.name}", fix)
    elif view.state == "failing":
        found = f"the rule {view.name} fails ({view.last_error or errors})"
        yield WarningView(found, f"check the service and the URL, and {test}")
    elif len(able) < 2 <= len(view.nodes):
        # Only the sender tries again, so the errors of the others outlast an outage of the service.
        who = f"only {able[0]}" if able else "no node"
        found = (
            f"{who} is known to serve the rule {view.name}; the others failed at their last try ({errors})"
        )
        yield WarningView(found, f"a test that passes clears this: dayfly notify test {view.name}")
    elif len(view.nodes) < 2:
        fix = "start or upgrade another node, or add one with `dayfly invite`"
        if not view.url.startswith(("http", "ntfy+")):
            fix += "; it needs dayfly[notify]"
        yield WarningView(f"only {view.nodes[0].name} can serve the rule {view.name}", fix)


def _untaken(node: Node, watched: set[str], checks: Iterable[Status]) -> Iterator[WarningView]:
    rules = [line.rule for line in node.forwarder.lines.values()]
    alarms = [(series_name(name), _DOWN_PRIORITY) for name in sorted(watched)]
    for status in checks:
        alarms.append((status.name, priority_level(status.check.attributes.get("priority", "")) or 3))
    if names := [name for name, level in alarms if not any(r.takes(name, level, True) for r in rules)]:
        more = f" and {len(names) - _NAMED_MAX} more" * (len(names) > _NAMED_MAX)
        fix = "add one without filters: dayfly notify add phone ntfy+https://ntfy.sh/TOPIC"
        if not node.tokens.has_table:
            fix = f"give the node a cluster key with `dayfly init`, then {fix}"
        yield WarningView(f"no rule forwards the alarms of {', '.join(names[:_NAMED_MAX])}{more}", fix)


def _unwatched(node: Node, views: Sequence[RuleView], watched: set[str]) -> Iterator[WarningView]:
    """Only a watched machine reports another one, and a node that is not watched may be away."""
    rules = [line.rule for line in node.forwarder.lines.values()]
    reporting = {r.name for r in rules for n in watched if r.takes(series_name(n), _DOWN_PRIORITY, True)}
    relevant = [view for view in views if view.name in reporting] or views
    able = watched & {each.name for view in relevant for each in view.nodes}
    if views and len(able) < 2 and not any(map(is_starting, relevant)):
        who = f"{min(able)} is the only watched machine that" if able else "no watched machine"
        found = f"{who} can send, so nobody may report a machine that goes down"
        if len(watched) < 2:
            fix = "set --down-after 30s on two machines that stay on, and restart their nodes"
        else:
            fix = f"check {', '.join(sorted(watched - able))} with `dayfly peers` and `dayfly notify test`"
        yield WarningView(found, fix)
