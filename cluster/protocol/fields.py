"""The types of fields that several messages have."""

from typing import Annotated

from msgspec import Meta

NODE_ID_BYTES = 16
DIGEST_BYTES = 32
WORD_CHARS_MAX = 64

Text = Annotated[str, Meta(max_length=256)]
NodeId = Annotated[bytes, Meta(min_length=NODE_ID_BYTES, max_length=NODE_ID_BYTES)]
WallMs = Annotated[int, Meta(ge=0, le=2**63 - 1)]
Count = Annotated[int, Meta(ge=0, le=2**63 - 1)]
Word = Annotated[str, Meta(max_length=WORD_CHARS_MAX)]
ContentHash = Annotated[bytes, Meta(min_length=DIGEST_BYTES, max_length=DIGEST_BYTES)]
