"""Ids that the client makes, so that a failover stores a record once. A token may limit their prefix."""

from collections.abc import Callable
from contextlib import AbstractContextManager

import msgspec

from dayfly.client.request import NodeResponse
from node.http_client.errors import NodeRefused

Ask = Callable[[str, str], AbstractContextManager[NodeResponse]]


class _Node(msgspec.Struct):
    default_prefix: str = ""


def default_prefix(ask: Ask, signed_prefix: str = "") -> str:
    """Return the token's first prefix, unless it is outside the signing key's."""
    try:
        with ask("GET", "/v1/node") as response:
            prefix = response.decode(_Node).default_prefix
    except NodeRefused as refused:
        if refused.status not in (403, 404):  # a proxy may hide the route
            raise
        prefix = ""
    return prefix if prefix.startswith(signed_prefix) else signed_prefix


class LearnedPrefix:
    """Asks only after a refusal, so that other clients' posts take no second request."""

    def __init__(self) -> None:
        self._prefix = ""

    def use[T](self, ask: Ask, id: str, post: Callable[[str], T], signed_prefix: str = "") -> T:
        """Call `post` with `id` under the token's prefix, or else under that of the signing key."""
        tried = self._prefix if self._prefix.startswith(signed_prefix) else signed_prefix
        try:
            return post(tried + id)
        except NodeRefused as refused:
            if refused.code != "forbidden" or (prefix := default_prefix(ask, signed_prefix)) == tried:
                raise
        self._prefix = prefix
        return post(prefix + id)
