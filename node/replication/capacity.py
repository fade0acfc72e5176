"""When a node's store counts as full. The status, `dayfly doctor` and forwarding all ask here."""

from validator import RAW_BYTES_MAX


def is_store_full(records: int, records_max: int, size: int, size_max: int) -> bool:
    """Return whether a large record would be refused. `records` includes tombstones; sizes are in bytes."""
    # A small store is not full merely because the largest possible record would not fit.
    large_bytes = min(RAW_BYTES_MAX, size_max // 100)
    return records >= records_max or size + large_bytes > size_max
