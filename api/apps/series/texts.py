"""What a text that is put under a name becomes, and what it may not replace."""

from msgspec.structs import replace
from quart import request

from api.access.topics import is_name
from api.apps.series.values import SWITCH, as_value, is_on
from api.errors import Problem
from api.http.params import Query
from api.http.reply import Reply
from api.openapi.declare import Parameter
from api.publish import Wait
from api.routes.catching_up import await_taken_ids
from api.routes.posting import post_one
from node.admission import PostedRecord
from node.admission.posts import NOTHING_STORED
from node.apps.reading import if_readable
from node.node import Node
from validator.manifest import FILE_TYPE, Manifest, manifest_of

TEXT_PARAMETERS = (
    Parameter("version", "query", "`1`: as for files, an unused name becomes the id of the record.", SWITCH),
    Parameter("keep_plan", "query", "`1`: refuse a name that has a scheduled message.", SWITCH),
)


async def put_text(node: Node, name: str, posted: PostedRecord, wait: Wait | None) -> Reply:
    """Store `posted` as the current value of the name. Raises Problem."""
    query = Query(request.query_string)
    is_version, keeps_plan = is_on(query, "version"), is_on(query, "keep_plan")
    if node.holds_posts and (is_version or keeps_plan or posted.id is not None):
        await await_taken_ids(node)
    value = as_value(name, posted, node.wall_ms())
    if _replaces_file(node, name, value, is_version=is_version):
        fix = "send a new version of the file, retract it first, or use another name"
        raise Problem("id-conflict", f"{name[:80]!r} is a file, which a text does not replace; {fix}")
    if keeps_plan and (plan := node.plans.get(name)) is not None and not plan.expects:
        fix = "to cancel it with this value, leave out `keep_plan`"
        raise Problem("is-waiting", f"this name has a scheduled message; {NOTHING_STORED}; {fix}")
    if is_version and posted.id is None and _takes_name_as_id(node, name, posted):
        value = replace(posted, id=name)
    return await post_one(node, value, wait, is_new_id=posted.id is None)


def _replaces_file(node: Node, name: str, value: PostedRecord, *, is_version: bool) -> bool:
    """A manifest, a delete and a repeated request do not."""
    current = if_readable(node.series.newest, name)
    if current is None or (manifest := manifest_of(current)) is None:
        return False
    if not is_version and _may_be_attachment(node, name, manifest):
        return False  # A value is meant to replace a notification.
    attributes = value.attributes or {}
    is_text = attributes.get("type") != FILE_TYPE and attributes.get("ends") not in ("clear", "delete")
    return is_text and node.get(value.id or "") is None


def _may_be_attachment(node: Node, name: str, manifest: Manifest) -> bool:
    """An attachment has the form of a later version, but no file time, and no first version before it."""
    topic, _, sequence_id = name.partition("/")
    if not (is_name(topic) and is_name(sequence_id)) or manifest.mtime_ms is not None:
        return False
    first = if_readable(node.series.plain, name)
    return first is None or manifest_of(first) is None


def _takes_name_as_id(node: Node, name: str, posted: PostedRecord) -> bool:
    """Return whether the name is unused, or the request repeats the plain record that it has."""
    if node.plans.names(name, "", 1) == [name]:  # It has a scheduled message, or is a check.
        return False
    if node.series.is_unused(name):
        return True
    current = node.series.newest(name)
    is_plain = current is not None and not current.label and posted == PostedRecord(current.raw)
    return is_plain and node.series.last_in_series(name) is None
