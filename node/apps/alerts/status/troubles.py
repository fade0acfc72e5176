"""The troubles of a node, as the status and `dayfly doctor` show them. No I/O and no clock."""

from collections.abc import Sequence

from node.apps.alerts.members.health import STORE, UNSENT, WARNING, NodeTrouble, has_own_fix
from node.replication.capacity import REDIS_FULL_FIX, full_fix
from node.replication.unsent_posts import loss_fix
from node.schema.notify import WarningView


def shown_troubles(troubles: Sequence[NodeTrouble]) -> list[NodeTrouble]:
    """Leave out the warnings of what has happened since."""
    outdated = {WARNING + trouble.kind for trouble in troubles}
    return [trouble for trouble in troubles if trouble.kind not in outdated]


def trouble_warning(name: str, trouble: NodeTrouble) -> WarningView:
    """Return a trouble of the node with this name, and its fix."""
    text, fix = trouble.text, f"run dayfly doctor on {name}"
    if (has_own_fix(trouble) or text.endswith(REDIS_FULL_FIX)) and "; " in text:
        text, _, fix = text.rpartition("; ")
    elif trouble.kind == STORE:
        fix = full_fix(text)
    elif trouble.kind.startswith(UNSENT):
        fix = loss_fix(name)
    return WarningView(f"{name} {text}", fix)
