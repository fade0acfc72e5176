"""The answers to changes of a folder's index."""

import msgspec

from node.schema.reach import Reach


class IndexReceipt(msgspec.Struct, frozen=True):
    """A stored index. `expires_at` is 0 if the client may not read the folder. `reach` needs `?wait=`."""

    expires_at: int
    reach: Reach | None = None


class RetractedIndexes(msgspec.Struct, frozen=True):
    """The result of removing a folder. `indexes` counts those that were retracted or rewritten."""

    indexes: int
    reach: Reach | None = None
