"""`Client.pages`, and `Client.list`, which completes even if each of its requests reaches another node.

A listing is read page by page, so that the first record comes at once. But a page's cursor is valid only on
its own node. If another node answers, the rest is read as one response. That response is spooled before any
of it is yielded, because a node cuts a reader that stalls.
"""

from collections.abc import Iterator
from urllib.parse import urlencode

import msgspec
from msgspec.structs import replace

from node.client.base_client import BaseClient, preferring
from node.client.request import LISTING_LIMIT
from node.http_client.errors import NodeUnreachable
from node.schema.records import ReceivedRecord, RecordPage

# A larger response goes to a temporary file.
SPOOL_BYTES_MAX = 32 * 1024 * 1024

GROUP_BYTES = 256 * 1024


class NodeChanged(NodeUnreachable):
    """A later page came from another node, which has received the records in another order."""


def record_pages(
    client: BaseClient, since: str, prefix: str, search: str, last: int | None, *, stays: bool
) -> Iterator[RecordPage]:
    """Yield the pages of one node, oldest first. Raises NodeChanged.

    Args:
        stays: wait for a node that falls silent, because the caller cannot continue on another.
    """
    query = {"since": since, "prefix": prefix, "search": search}
    if last is None:
        yield from _pages(client, query, "since", LISTING_LIMIT, stays)
        return
    newest_first = list[RecordPage]()
    for page in _pages(client, {**query, "before": "now"}, "before", min(last, LISTING_LIMIT), stays):
        newest_first.append(replace(page, records=page.records[:last][::-1]))
        last -= len(page.records)
        if last <= 0:
            break
    yield from reversed(newest_first)


def _pages(
    client: BaseClient, query: dict[str, str], direction: str, limit: int, stays: bool
) -> Iterator[RecordPage]:
    """`direction` is the parameter that takes the cursor: `since` pages forwards, `before` backwards."""
    has_begun = False
    while True:
        with client.ask("GET", f"/v1/records?{urlencode({**query, 'limit': limit})}") as response:
            page = response.decode(RecordPage)
        if page.reset and has_begun:
            raise NodeChanged("the node stopped answering in the middle of the listing; list again")
        yield page
        if not page.more:
            return
        # A cursor belongs to one node, so stay there even if an earlier one becomes ready.
        client = preferring(client, response.address, stays=stays)
        query = {**query, direction: page.next}
        has_begun = True


def record_groups(
    client: BaseClient, since: str, prefix: str, search: str, last: int | None
) -> Iterator[list[ReceivedRecord]]:
    """Yield the records of `Client.list` in groups. Only the step to the next group waits for a node."""
    yielded = set[str]()
    try:
        for page in record_pages(client, since, prefix, search, last, stays=False):
            yielded.update(record.id for record in page.records)
            since = page.next  # It keeps the time for which a span such as `10m` stood.
            yield page.records
        return
    except NodeChanged:
        pass
    if last is not None:  # With `last`, `record_pages` yields nothing until it has all pages.
        with client.ask_list("records", since=since, prefix=prefix, search=search, last=last) as response:
            newest_first = [record for _, record in response.items(ReceivedRecord)]
        yield newest_first[::-1]
        return
    from tempfile import SpooledTemporaryFile  # slow import

    with SpooledTemporaryFile(SPOOL_BYTES_MAX) as spool:
        with client.ask_list("records", since=since, prefix=prefix, search=search) as response:
            for line, record in response.items(ReceivedRecord):
                if record.id not in yielded:
                    spool.write(line + b"\n")
        spool.seek(0)
        while lines := spool.readlines(GROUP_BYTES):
            yield [msgspec.json.decode(line, type=ReceivedRecord) for line in lines]
