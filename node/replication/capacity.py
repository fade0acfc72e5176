"""When a node's store counts as full. The status, `dayfly doctor` and forwarding all ask here."""

from typing import Final, Literal

from validator import RAW_BYTES_MAX

# From this share of a limit on, a store is nearly full.
NEARLY_FULL: Final = 0.9

FULL_PAGE: Final = "docs/reference/full-stores.md"
FULL_FIX: Final = (
    f"post less or with a shorter ttl, or restart each full node with a higher limit ({FULL_PAGE})"
)
# What a trouble names in place of a limit if the store is capped, and the advice then.
CAPPED: Final = "(it needs more memory, or --data-dir)"
CAPPED_FIX: Final = f"give the node more memory or --data-dir; higher store limits do not help ({FULL_PAGE})"
# The advice instead, on a node that `lacks_redis_ttl`.
REDIS_FULL_FIX: Final = "let Redis messages expire early with --redis-ttl 5m, post less, or raise the limit"
_ADVISED_REDIS_TTL_MS: Final = 300_000

# What can keep a file out: `--files-max`, the disk's reserve, or the number of files.
FileLimit = Literal["quota", "disk", "count"]


def full_fix(trouble: str) -> str:
    """Return the advice for the text of a store's trouble, which is all that other nodes learn of it."""
    return CAPPED_FIX if CAPPED in trouble else FULL_FIX


def lacks_redis_ttl(redis_life_ms: int | None, ttl_ms: int) -> bool:
    """Return whether Redis messages live as long as other records, and longer than `REDIS_FULL_FIX` says."""
    return redis_life_ms == ttl_ms and ttl_ms > _ADVISED_REDIS_TTL_MS


def share_used(records: int, records_max: int, size: int, size_max: int) -> float:
    """Return how much of the nearer limit is used, from 0 to 1."""
    return max(records / records_max, size / size_max)


def is_store_full(records: int, records_max: int, size: int, size_max: int) -> bool:
    """Return whether a large record would be refused. `records` includes tombstones; sizes are in bytes."""
    # A small store is not full merely because the largest possible record would not fit.
    large_bytes = min(RAW_BYTES_MAX, size_max // 100)
    return records >= records_max or size + large_bytes > size_max
