"""`Client.list`, which completes even if each of its requests reaches another node.

A listing is read page by page, so that the first record comes at once. But a page's cursor is valid only on
its own node. If another node answers, the rest is read as one response. That response is spooled before any
of it is yielded, because a node cuts a reader that stalls.
"""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager

from node.client.progress import decode_record
from node.client.request import NodeResponse
from node.http_client.errors import NodeUnreachable
from node.schema.records import ReceivedRecord, RecordPage

# A larger response goes to a temporary file.
SPOOL_BYTES_MAX = 32 * 1024 * 1024

GROUP_BYTES = 256 * 1024


class NodeChanged(NodeUnreachable):
    """A later page came from another node, which has received the records in another order."""


def record_groups(
    pages: Callable[..., Iterator[RecordPage]],
    ask_list: Callable[..., AbstractContextManager[NodeResponse]],
    since: str,
    prefix: str,
    search: str,
    last: int | None,
) -> Iterator[list[ReceivedRecord]]:
    """Yield the records of `Client.list` in groups. Only the step to the next group waits for a node.

    `pages` and `ask_list` are the methods of `Client`.
    """
    yielded = set[str]()
    try:
        for page in pages(since=since, prefix=prefix, search=search, last=last):
            yielded.update(record.id for record in page.records)
            since = page.next  # It keeps the time for which a span such as `10m` stood.
            yield page.records
        return
    except NodeChanged:
        pass
    if last is not None:  # With `last`, `pages` yields nothing until it has all pages.
        with ask_list("records", since=since, prefix=prefix, search=search, last=last) as response:
            newest_first = [record for _, record in response.items(ReceivedRecord)]
        yield newest_first[::-1]
        return
    from tempfile import SpooledTemporaryFile  # slow import

    with SpooledTemporaryFile(SPOOL_BYTES_MAX) as spool:
        with ask_list("records", since=since, prefix=prefix, search=search) as response:
            for line, record in response.items(ReceivedRecord):
                if record.id not in yielded:
                    spool.write(line + b"\n")
        spool.seek(0)
        while lines := spool.readlines(GROUP_BYTES):
            yield [decode_record(line) for line in lines]
