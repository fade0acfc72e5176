"""`Client.pages`, and `Client.list`, which completes even if each of its requests reaches another node.

A listing is read page by page, so that the first record comes at once. But a page's cursor is valid only on
its own node. If another node answers, the rest is read as one response. That response is spooled before any
of it is yielded, because a node cuts a reader that stalls.
"""

from collections.abc import Iterator
from itertools import islice
from typing import Literal, Protocol, TypeVar

import msgspec
from msgspec.structs import replace

from node.client.base_client import BaseClient, preferring
from node.client.encoding import with_query
from node.client.request import LISTING_LIMIT
from node.client.selection import Selection
from node.http_client.errors import NodeUnreachable
from node.http_client.media_types import NDJSON
from node.schema.records import ReceivedRecord, RecordPage

# A larger response goes to a temporary file.
SPOOL_BYTES_MAX = 32 * 1024 * 1024

GROUP_BYTES = 256 * 1024


class _HasId(Protocol):
    @property
    def id(self) -> str: ...


_Item = TypeVar("_Item", bound=_HasId)


class NodeChanged(NodeUnreachable):
    """A later page came from another node, which has received the records in another order."""


def record_pages(
    client: BaseClient, since: str, selection: Selection, search: str, last: int | None, *, stays: bool
) -> Iterator[RecordPage]:
    """Yield the pages of one node, oldest first. Raises NodeChanged.

    Args:
        stays: wait for a node that falls silent, because the caller cannot continue on another.
    """
    query = {"since": since, "search": search}
    if last is None:
        yield from _pages(client, selection, query, "since", LISTING_LIMIT, stays)
        return
    newest_first = list[RecordPage]()
    limit = min(last, LISTING_LIMIT)
    for page in _pages(client, selection, {**query, "before": "now"}, "before", limit, stays):
        newest_first.append(replace(page, records=page.records[:last][::-1]))
        last -= len(page.records)
        if last <= 0:
            break
    yield from reversed(newest_first)


def _pages(
    client: BaseClient, selection: Selection, query: dict[str, str], direction: str, limit: int, stays: bool
) -> Iterator[RecordPage]:
    """`direction` is the parameter that takes the cursor: `since` pages forwards, `before` backwards."""
    has_begun = False
    while True:
        path = with_query("/v1/records", {**query, "prefix": selection.query, "limit": limit})
        with client.ask("GET", path) as response:
            page = response.decode(RecordPage)
        if page.reset and has_begun:
            raise NodeChanged("the node stopped answering in the middle of the listing; list again")
        if not selection.is_exact:
            page = replace(
                page,
                records=[record for record in page.records if record.id.startswith(selection.prefixes)],
                retracted=[id for id in page.retracted if id.startswith(selection.prefixes)],
            )
            limit = LISTING_LIMIT  # An earlier node may have many other records before the next selected one.
        yield page
        if not page.more:
            return
        # A cursor belongs to one node, so stay there even if an earlier one becomes ready.
        client = preferring(client, response.address, stays=stays)
        query = {**query, direction: page.next}
        has_begun = True


def record_groups(
    client: BaseClient, since: str, selection: Selection, search: str, last: int | None
) -> Iterator[list[ReceivedRecord]]:
    """Yield the records of `Client.list` in groups. Only the step to the next group waits for a node."""
    yielded = set[str]()
    try:
        for page in record_pages(client, since, selection, search, last, stays=False):
            yielded.update(record.id for record in page.records)
            since = page.next  # It keeps the time for which a span such as `10m` stood.
            yield page.records
        return
    except NodeChanged:
        pass
    if last is not None:  # With `last`, `record_pages` yields nothing until it has all pages.
        items = listed(client, "records", ReceivedRecord, selection, since=since, search=search, last=last)
        yield [record for _, record in items][::-1]
        return
    from tempfile import SpooledTemporaryFile  # slow import

    with SpooledTemporaryFile(SPOOL_BYTES_MAX) as spool:
        for line, record in listed(client, "records", ReceivedRecord, selection, since=since, search=search):
            if record.id not in yielded:
                spool.write(line + b"\n")
        spool.seek(0)
        while lines := spool.readlines(GROUP_BYTES):
            yield [msgspec.json.decode(line, type=ReceivedRecord) for line in lines]


def listed(
    client: BaseClient,
    what: Literal["records", "files"],
    kind: type[_Item],
    selection: Selection,
    *,
    since: str | None = None,
    search: str | None = None,
    first: int | None = None,
    last: int | None = None,
) -> Iterator[tuple[bytes, _Item]]:
    """Yield each item and its line of JSON, from one response. See `ask_list` for the order."""
    count = first if last is None else last
    query = {
        "since": since,
        "prefix": selection.query,
        "search": search,
        "before": None if last is None else "now",
        # An earlier node would also count the items that are dropped here.
        "limit": count if selection.is_exact else None,
    }
    with client.ask("GET", with_query(f"/v1/{what}", query), accept=NDJSON) as response:
        items = response.items(kind)
        if not selection.is_exact:
            items = islice((each for each in items if each[1].id.startswith(selection.prefixes)), count)
        yield from items
