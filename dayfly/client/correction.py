"""Keep a publisher's value from returning when its correction ends before it.

A node stores the floor for that itself (`validator.floors`), but with ed25519 only the publisher can sign it.
"""

from collections.abc import Mapping
from pathlib import Path

from dayfly.client.base_client import BaseClient
from dayfly.client.request import NodeResponse
from dayfly.client.series import series_path
from node.http_client.errors import NodeRefused, NodeUnreachable
from node.schema.reach import Reach
from node.schema.records import ReceivedRecord
from node.schema.results import Receipt


class Correction:
    """Create it before the value is set, because it reads the current one. Then call `sign_floor`."""

    def __init__(
        self,
        client: BaseClient,
        name: str,
        key_file: Path | None,
        attributes: Mapping[str, str] | None,
        ttl: str | int | None,
    ) -> None:
        self._client = client
        self._name = name
        self._earlier: ReceivedRecord | None = None
        # A value without a TTL of its own outlasts all earlier ones.
        if key_file is not None and (ttl is not None or "ttl" in (attributes or {})):
            from dayfly.client.signing import KeyFileSigner  # slow import

            self._signer = KeyFileSigner(key_file)
            if self._signer.prefix:  # A key without one is a secret that the nodes share.
                self._earlier = self._current()

    def sign_floor(self, response: NodeResponse, query: Mapping[str, object]) -> Reach | None:
        """Store the floor if the value in `response` needs one. Return its reach if that falls short.

        Raises NodeRefused or NodeUnreachable, except for a lack of rights, which is only a warning.
        """
        if (earlier := self._earlier) is None:
            return None
        receipt = response.decode(Receipt)
        if earlier.expires_at <= receipt.expires_at or earlier.time_stamp >= receipt.time_stamp:
            return None
        from validator.floors import OUTDATED, floor_id  # slow import

        id = floor_id(OUTDATED, self._name, receipt.time_stamp - 1)
        query = {} if response.status == 202 else query  # One timeout is enough.
        undone = (
            f"the value is set, but the earlier one returns when it ends; to prevent that, retract the id"
            f" {earlier.id!r}"
        )
        try:
            with self._client.ask_retract(id, query, signature=self._signer.sign_post(id, "")) as floor:
                return floor.decode(Receipt).reach if floor.status == 202 else None
        except (NodeRefused, NodeUnreachable) as error:
            error.args = (f"{undone}: {error}",)
            if not isinstance(error, NodeRefused) or error.status not in (401, 403):
                raise
            self._client.transport.warn(str(error))
        return None

    def _current(self) -> ReceivedRecord | None:
        """Return None also if the client may not read. A node that is copying must still take the value."""
        path = f"{series_path(self._name)}?partial=1"
        try:
            with self._client.ask("GET", path, headers={"prefer": ""}) as response:
                return response.decode(ReceivedRecord)
        except NodeRefused as refused:
            if refused.status not in (401, 403, 404, 410):
                raise
        return None
