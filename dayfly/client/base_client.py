"""The lower half of `Client`: its nodes, and the requests that return an undecoded response."""

from collections.abc import Generator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from copy import copy
from typing import Literal, Self

import msgspec

from dayfly.client.arguments import plain_text
from dayfly.client.http.encoding import (
    decoded_text,
    is_read_unchanged,
    is_small_utf8,
    record_path,
    require_text,
    with_query,
    without_none,
)
from dayfly.client.request import NodeAddress, NodeResponse
from dayfly.client.selection import require_one_prefix
from dayfly.client.transport import Repeat, Request, Transport
from node.http_client.media_types import JSON, NDJSON, OCTETS


class BaseClient:
    """`Client` decodes these responses. The commands also use them directly, to print a node's own JSON."""

    def __init__(self, addresses: Sequence[NodeAddress], timeout_s: float) -> None:
        self.addresses = addresses
        self.transport = Transport()
        self._timeout_s = timeout_s
        self._in_order = False  # If True, the first address is asked first even if it is not well.

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the kept connections. Watches go on, and a later call opens a new connection."""
        self.transport.close()

    def ask_post(
        self,
        raw: str | bytes,
        query: Mapping[str, object],
        *,
        id: str | None = None,
        signature: str | None = None,
        attributes: Mapping[str, str] | None = None,
        ttl: str | int | None = None,
    ) -> AbstractContextManager[NodeResponse]:
        """Like `post`, but return the undecoded response, as `ask` does. `query` has URL parameters.

        Without `id` the node chooses one, so a post that may have arrived is not sent to the next node.
        """
        fields = {"signature": signature, "attributes": attributes, "ttl": ttl}
        if hasattr(raw, "read"):  # An open file can be read only once, and the request may be repeated.
            raw = raw.read()
        require_text(raw)
        body = raw.encode() if isinstance(raw, str) else bytes(raw)
        # The node decodes a bare body, which would drop a BOM, and refuse a `str` that looks like UTF-16.
        is_safe = not isinstance(raw, str) or is_read_unchanged(body)
        may_be_bare = fields == dict.fromkeys(fields) and is_safe
        # The node's fast path takes a small POST whose query at most waits, but no PUT.
        only_waits = without_none(query).keys() <= {"wait", "timeout"}
        is_json_cheaper = bool(id) and only_waits and is_small_utf8(body)
        if may_be_bare and not is_json_cheaper:
            method, path = ("POST", "/v1/records") if id is None else ("PUT", record_path(id))
            return self.ask(method, with_query(path, query), body, repeatable=id is not None)
        text = raw if isinstance(raw, str) else decoded_text(body, exact=signature is not None)
        body = msgspec.json.encode(without_none({"id": id, "raw": text, **fields}))
        path = with_query("/v1/records", query)
        return self.ask("POST", path, body, content_type=JSON, repeatable=id is not None)

    def ask_retract(
        self, id: str, query: Mapping[str, object], *, signature: str | None = None
    ) -> AbstractContextManager[NodeResponse]:
        """Like `retract`, but return the undecoded response, as `ask` does. `query` has URL parameters."""
        headers = {} if signature is None else {"dayfly-signature": signature}
        return self.ask("DELETE", with_query(record_path(id), query), headers=headers, repeatable=True)

    def ask_list(
        self,
        what: Literal["records", "files"],
        *,
        since: str | None = None,
        prefix: str | None = None,
        search: str | None = None,
        first: int | None = None,
        last: int | None = None,
    ) -> AbstractContextManager[NodeResponse]:
        """Request a whole listing as one NDJSON response, and return it as `ask` does.

        `first` selects the oldest items. `last` selects the newest, which then come newest first.
        """
        require_one_prefix(prefix)
        query = {"since": since, "prefix": prefix, "search": search, "limit": first}
        if last is not None:
            query |= {"before": "now", "limit": last}
        return self.ask("GET", with_query(f"/v1/{what}", query), accept=NDJSON)

    @contextmanager
    def ask(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        accept: str = JSON,
        content_type: str = OCTETS,
        headers: Mapping[str, str] = {},
        repeatable: bool = False,
    ) -> Generator[NodeResponse]:
        """Send one request to the first node that is well. Use the response in a `with` block.

        A node that is catching up is skipped if its response could be incomplete. If no other
        answers, the client waits for it, at most `timeout_s`. A node is also skipped if its refusal
        `is_local_trouble`. A refusal that `is_uncertain` counts like a missing answer.

        Args:
            repeatable: whether the request may run twice or late, as a post with an id may. Like a GET, it
                then leaves a silent node within seconds. Any other request waits `timeout_s` once it is
                sent, and after that a POST is not sent again.

        Raises:
            NodeRefused: a node refused the request itself, or each that answered had trouble.
            NodeUnreachable: no node answered.
            BadOption: an address or a credential cannot be used.
        """
        given = {"accept": accept, "content-type": content_type, "prefer": "caught-up", **headers}
        if (repeatable or method in ("GET", "HEAD")) and (body is None or isinstance(body, bytes)):
            repeat = Repeat.ANY_TIME
        elif repeatable or method != "POST":
            repeat = Repeat.AFTER_FAILURE
        else:
            repeat = Repeat.NEVER
        request = Request(
            plain_text(method),
            plain_text(path),
            body,
            given,
            repeat,
            is_long="?wait=" in path or "&wait=" in path,
        )
        with self.transport.ask(
            self.addresses, request, self._timeout_s, in_order=self._in_order
        ) as response:
            yield response


def preferring(client: BaseClient, address: NodeAddress, *, stays: bool) -> BaseClient:
    """Return a copy that asks `address` first. With `stays`, it waits for that node even if it is unwell."""
    moved = copy(client)
    moved.addresses = [address, *(each for each in client.addresses if each != address)]
    moved._in_order = stays
    return moved
