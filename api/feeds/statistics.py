"""The counters of the feeds, for `/v1/node` and `/metrics`."""

from collections import Counter
from dataclasses import dataclass, field
from typing import Annotated

import msgspec

CountByKind = Annotated[
    Counter[str],
    msgspec.Meta(extra_json_schema={"type": "object", "additionalProperties": {"type": "integer"}}),
]


@dataclass(slots=True)
class FeedStatistics:
    """Counters of the feeds, which send new records to clients. Most are kept for each kind of feed, such as
    `sse`.

    Attributes:
        open: how many feeds are open now.
        opened: how many feeds were opened since the start of the node.
        cut: how many feeds ended because the client did not read or had vanished.
        records: how many records were sent.
        refused: how many clients were refused because too many feeds were open.
    """

    open: CountByKind = field(default_factory=Counter[str])
    opened: CountByKind = field(default_factory=Counter[str])
    cut: CountByKind = field(default_factory=Counter[str])
    records: CountByKind = field(default_factory=Counter[str])
    refused: int = 0
