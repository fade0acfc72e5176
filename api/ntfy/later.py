"""ntfy's `In`, `At` and `Delay`, and the waiting messages for `scheduled=1`."""

from collections.abc import Iterator

from api.errors import Problem
from api.feeds.encodings import RecordView, record_view
from api.ntfy.posting import NtfyParams
from api.publish import schedule
from node.admission import PostedRecord
from node.files.uploads import PostedFile
from node.inputs.times import future_ms
from node.node import Node
from node.series.plan import DELAY_MS_MIN, Plan
from validator import Record
from validator.series import name_in


def due_ms_of(params: NtfyParams, now_ms: int) -> int | None:
    """Return None for a message that is to be sent at once. Raises Problem."""
    if not (text := params.value("delay")):
        return None
    if params.forbids_cache():
        raise Problem("bad-request", "a message for later must be stored; remove `Cache: no`", ntfy=40002)
    try:
        return future_ms(text, now_ms)
    except ValueError as error:
        raise Problem("bad-delay", f"delay: {error}", ntfy=40004) from None


async def send_later(node: Node, posted: PostedRecord | PostedFile, due_ms: int) -> RecordView:
    """Return the record as it will be. Without a sequence id, its id names the plan. Raises Problem."""
    if isinstance(posted, PostedFile):
        detail = "a file cannot be sent later; send it now, or send a link to it in `Attach`"
        raise Problem("bad-request", detail, ntfy=40014)
    name = name_in(posted.id or "", (posted.attributes or {}).get("series", ""))
    try:
        made = await schedule(node, name, posted, due_ms)
    except Problem as problem:
        if problem.code == "bad-delay":
            problem.ntfy = 40005 if due_ms - node.wall_ms() < DELAY_MS_MIN else 40006
        raise
    return _future_view(node, made.plan)


def waiting(node: Node, prefixes: tuple[str, ...]) -> Iterator[RecordView]:
    """Yield the messages that wait, the earliest first. A plan may change while the caller sends."""
    plans = [plan for prefix in prefixes for plan in node.plans.waiting(prefix)]
    for plan in sorted(plans, key=lambda plan: plan.due_at):
        if current := plan if node.get(plan.id) else node.plans.get(plan.name):
            yield _future_view(node, current)


def _future_view(node: Node, plan: Plan) -> RecordView:
    return record_view(node, Record.of(plan.id, plan.raw, "", plan.due_at, plan.label, node.config.ttl_ms))
