"""The one path on which every record enters the store, from a client or from a peer."""

from node.admission.pipeline import RUN_AHEAD_MS_MAX, TOTALS, Admission
from node.admission.posts import (
    OwnRecord,
    PostedRecord,
    PostResult,
    Submission,
    is_hidden,
    is_reserved,
)
from validator.record import RESERVED_PREFIXES

__all__ = [
    "RESERVED_PREFIXES",
    "RUN_AHEAD_MS_MAX",
    "TOTALS",
    "Admission",
    "OwnRecord",
    "PostResult",
    "PostedRecord",
    "Submission",
    "is_hidden",
    "is_reserved",
]
