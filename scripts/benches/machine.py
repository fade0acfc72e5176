"""CPU, memory and traffic counters from Linux."""

import os
import re
import subprocess
import time
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

_TICKS_PER_S = os.sysconf("SC_CLK_TCK")


@dataclass(frozen=True, slots=True)
class Usage:
    """Since boot, over all cores. `own_s` is this process and its reaped children."""

    busy_s: float
    total_s: float
    own_s: float


def usage() -> Usage:
    first = Path("/proc/stat").read_text().split("\n", 1)[0]
    user, nice, system, idle, waiting, *rest = (int(n) / _TICKS_PER_S for n in first.split()[1:9])
    busy = user + nice + system + sum(rest)
    times = os.times()
    own = times.user + times.system + times.children_user + times.children_system
    return Usage(busy, busy + idle + waiting, own)


def others_since(before: Usage) -> dict[str, float]:
    """Return the share of the machine that other programs used. Reap all children first, or they count as
    others.
    """
    after = usage()
    others_s = (after.busy_s - before.busy_s) - (after.own_s - before.own_s)
    total_s = max(after.total_s - before.total_s, 1 / _TICKS_PER_S)
    return {
        "machine_others_percent": round(max(others_s, 0) / total_s * 100, 1),
        "machine_load": os.getloadavg()[0],
        "machine_cores": os.cpu_count() or 1,
    }


def _stat(pid: int) -> list[str]:
    """Return the fields of `/proc/<pid>/stat` after the process name, which may contain spaces."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()


def cpu_s(pid: int, *, children: bool = False) -> float:
    """User and system time, in ticks of 10 ms. `children` adds the children that the process has reaped."""
    # Fields 11 to 14 are utime, stime, cutime and cstime.
    return sum(map(int, _stat(pid)[11 : 15 if children else 13])) / _TICKS_PER_S


def exact_cpu_s(pid: int) -> float:
    """Like `cpu_s`, without its ticks.

    The kernel updates the clock of a running thread only at a tick, or when the thread leaves the CPU. So
    if the main thread is running, wait for that update. Otherwise a short piece of work could read as 0.
    """
    clock = ~pid << 3 | 2  # the id that clock_getcpuclockid(3) gives on Linux
    first_s = time.clock_gettime(clock)
    while _stat(pid)[0] == "R" and time.clock_gettime(clock) == first_s:
        time.sleep(0.0001)
    return time.clock_gettime(clock)


def queued_s(pid: int) -> float:
    """Return how long the threads of a process have waited for a free CPU core, in seconds. Threads that have
    ended are not included.

    Source: Linux, sched-stats, `/proc/<pid>/schedstat`: the second field, in nanoseconds.
    """
    files = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(file.read_text().split()[1]) for file in files) / 1e9


def rss_mb(pid: int, *, peak: bool = False) -> float:
    """In 10^6 bytes."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmHWM:" if peak else "VmRSS:"):
            return int(line.split()[1]) * 1024 / 1e6
    raise ProcessLookupError(f"process {pid} has ended")


def bytes_between(pids: Collection[int]) -> int:
    """Return how many bytes these processes have sent each other over the TCP connections that are open now.
    Each packet counts with the 66 bytes of headers that it would have on Ethernet."""
    listed = subprocess.check_output(["ss", "-tinpHO"], text=True)  # noqa: S607 - part of iproute2
    ours = [line for line in listed.splitlines() if any(f"pid={pid}," in line for pid in pids)]
    ends = {(line.split()[3], line.split()[4]): line for line in ours}
    between = " ".join(line for (here, there), line in ends.items() if (there, here) in ends)
    sent, packets = (sum(map(int, re.findall(rf" {n}:(\d+)", between))) for n in ("bytes_sent", "segs_out"))
    return sent + 66 * packets


@dataclass(frozen=True, slots=True)
class Traffic:
    """Traffic on the loopback interface since it was started: the number of IP packets, their bytes including
    IP headers, and the number of UDP packets among them (`datagrams`)."""

    bytes: int
    packets: int
    datagrams: int


def loopback_traffic() -> Traffic:
    """Each packet counts once, although the kernel sees it as sent and as received."""
    lines = Path("/proc/net/dev").read_text().splitlines()
    counters = next(line for line in lines if line.strip().startswith("lo:")).partition(":")[2].split()
    names, values = (
        line.split() for line in Path("/proc/net/snmp").read_text().splitlines() if line.startswith("Udp:")
    )
    return Traffic(int(counters[0]), int(counters[1]), int(values[names.index("OutDatagrams")]))
