"""Count and delay the syncs of a process with strace, which also sees those of SQLite."""

from pathlib import Path

from tests.foreign import need

_CALLS = "fsync,fdatasync,syncfs"


class SlowDisk:
    """A program that is started behind `prefix` needs `sync_ms` longer for each sync. `trace` lists them."""

    def __init__(self, trace: Path, sync_ms: int = 0) -> None:
        need("strace")
        self.trace = trace
        delay = ["-e", f"inject={_CALLS}:delay_enter={sync_ms}ms"] if sync_ms else []
        # With -D, the program keeps the process id, so it gets the test's signals.
        options = ["-D", "-f", "-qq", "-y", "--seccomp-bpf", "-e", "signal=none", "-e", f"trace={_CALLS}"]
        self.prefix = ("strace", *options, *delay, "-o", str(trace))

    def syncs(self) -> int:
        """Return how many syncs have begun. strace writes a second line for one that another overlaps."""
        return sum("resumed>" not in line for line in self.trace.read_text().splitlines())
