"""Estimate the memory of a node whose store is full, and compare it with what the process may use.

The estimate is for ASCII texts, and leaves out subscribers and the records that never leave memory. So a
shortage means that the limits cannot fit, but no shortage does not mean that every load fits.
"""

from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from node.schema.node import MemoryShortage
from node.settings.config import Config
from node.system import memory_rlimits, physical_memory_bytes
from validator import RAW_BYTES_MAX

MIB = 2**20

# These sizes are rounded from `scripts/bench.py day`: a busy node without its records, a record in memory
# without its text, and the index entries of a record that is only on the disk.
NODE_BYTES = 100 * MIB
RECORD_BYTES = 550
INDEX_BYTES = 180


class MemoryLimit(NamedTuple):
    """`holder` says what has this much memory, in words for a warning."""

    bytes: int
    holder: str


@cache
def memory_limit() -> MemoryLimit | None:
    """Return the lowest limit on this process's memory, as it was at the first call. Swap does not count."""
    limits = [MemoryLimit(size, "its container or cgroup") for size in cgroup_limits(Path("/"))]
    limits += [MemoryLimit(size, "its process (ulimit)") for size in memory_rlimits()]
    if size := physical_memory_bytes():
        limits.append(MemoryLimit(size, "its machine"))
    return min(limits, default=None)


def cgroup_limits(root: Path) -> Iterator[int]:
    """Yield the memory limits of this process's cgroup and of its ancestors, in bytes. `root` stands for `/`.

    A container may see its own cgroup at the top of the mount, whatever path /proc names. The walk up to the
    top finds that limit too.
    """
    try:
        lines = (root / "proc/self/cgroup").read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        return
    for line in lines:
        controllers, _, path = line.partition(":")[2].partition(":")
        if not controllers:
            mount, name = "sys/fs/cgroup", "memory.max"  # cgroup v2
        elif "memory" in controllers.split(","):
            mount, name = "sys/fs/cgroup/memory", "memory.limit_in_bytes"  # cgroup v1
        else:
            continue
        own = PurePosixPath(path.lstrip("/"))
        for group in (own, *own.parents):
            with suppress(OSError, ValueError):  # Without a limit, the file is missing or says "max".
                yield int((root / mount / group / name).read_bytes())


def full_node_bytes(config: Config) -> int:
    """Estimate the memory of a node that has reached both `--records-max` and `--bytes-max`."""
    text_bytes = min(config.bytes_max, config.records_max * RAW_BYTES_MAX)
    store_bytes = config.records_max * RECORD_BYTES + text_bytes
    if config.data_dir is not None:
        store_bytes = min(store_bytes, config.records_max * INDEX_BYTES + config.record_memory)
    return NODE_BYTES + store_bytes


def memory_shortage(config: Config, limit: MemoryLimit | None) -> MemoryShortage | None:
    """Return the warning for a node whose full store would exceed `limit`, or None."""
    needed_bytes = full_node_bytes(config)
    if limit is None or needed_bytes <= limit.bytes:
        return None
    found = (
        f"with a full store, the node needs about {needed_bytes // MIB} MiB of memory,"
        f" but {limit.holder} has {limit.bytes // MIB} MiB"
    )
    records_max = f"--records-max (now {config.records_max})"
    if config.data_dir is None:
        fix = f"set --data-dir, or lower {records_max} and --bytes-max (now {config.bytes_max // MIB}MiB)"
    else:
        fix = f"lower --record-memory (now {config.record_memory // MIB}MiB), or lower {records_max}"
    return MemoryShortage(found, f"give the node more memory, {fix} on all nodes")
