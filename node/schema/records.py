"""Records as a client receives them."""

import msgspec


class ReceivedRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """A record as a node sends it to clients.

    Attributes:
        time_stamp, expires_at: when the record was posted and when it expires, in Unix milliseconds.
        digest: hash of the record, as hex digits.
        size: number of bytes in `raw`, as UTF-8.
        cursor: the position of this record in the node's list. Send it as `since` to get the records after
            this one.
        attributes: what else the client has posted, for example a `title`.
    """

    id: str
    raw: str
    signature: str
    time_stamp: int
    expires_at: int
    digest: str
    size: int
    cursor: str = ""
    attributes: dict[str, str] = {}


class Retraction(ReceivedRecord, frozen=True, omit_defaults=True, tag_field="event", tag="retracted"):
    """A watch with `retractions` returns this for a retraction. Delete your copy of the record `id`.

    It has no text, and does not expire. It can come again, or without a record.

    Attributes:
        name: unless it is empty, delete all records of this name that are stamped up to `time_stamp`.
    """

    raw: str = ""
    signature: str = ""
    time_stamp: int = 0
    expires_at: int = 2**53
    digest: str = ""
    size: int = 0
    name: str = ""


class RecordPage(msgspec.Struct, frozen=True):
    """One part of a long list of records.

    Attributes:
        next: send this as `since` to get the next part, or as `before` if the newest records come first.
        more: whether there are already records for the next part.
        reset: True if the node did not recognise the cursor in the request, and started the list again.
        retracted: the ids of the records that were retracted since the cursor in the request.
    """

    records: list[ReceivedRecord]
    next: str
    more: bool
    reset: bool
    retracted: list[str] = []
