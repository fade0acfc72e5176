"""Give a node a memory limit by stand-ins for the files of a cgroup. Nothing enforces the limit."""

import mmap
from pathlib import Path
from typing import Self

from node.process.memory import MIB


class LittleMemory:
    """A folder that stands for `/`. The node reads its real use, until `set_used` replaces that."""

    def __init__(self, folder: Path, limit_mib: int) -> None:
        self.root = folder / "root"
        (self.root / "proc/self").mkdir(parents=True)
        (self.root / "sys/fs/cgroup").mkdir(parents=True)
        (self.root / "proc/self/statm").symlink_to("/proc/self/statm")
        self._write("proc/self/cgroup", "0::/")
        self.set_limit(limit_mib)

    @property
    def constants(self) -> dict[str, object]:
        """The `constants` for a node or a command that starts as a copy (`tests.forked`)."""
        return {"node.process.memory.ROOT": self.root}

    def apply(self, monkeypatch) -> Self:
        """Give the limit to the nodes in this process, and hide the machine's own limits from them."""
        monkeypatch.setattr("node.process.memory.ROOT", self.root)
        monkeypatch.setattr("node.process.memory.physical_memory_bytes", lambda: None)
        monkeypatch.setattr("node.process.memory.memory_rlimits", list)
        return self

    def set_limit(self, mib: int) -> None:
        self._write("sys/fs/cgroup/memory.max", str(mib * MIB))

    def set_used(self, mib: int, addresses_mib: int = 0) -> None:
        pages, addresses = (each * MIB // mmap.PAGESIZE for each in (mib, max(mib, addresses_mib)))
        self._write("proc/self/statm", f"{addresses} {pages} 0 0 0 {pages} 0")

    def set_machine(self, total_mib: int, used_mib: int, available_mib: int) -> None:
        """Set what /proc/meminfo says, and the node's part of that."""
        self.set_used(used_mib)
        sizes = {"MemTotal": total_mib, "MemFree": 1, "MemAvailable": available_mib}
        self._write("proc/meminfo", "\n".join(f"{name}: {mib * 1024:8} kB" for name, mib in sizes.items()))

    def _write(self, name: str, text: str) -> None:
        """Replace the file in one step, because a node may be reading it."""
        (self.root / "new").write_text(f"{text}\n")
        (self.root / "new").replace(self.root / name)
