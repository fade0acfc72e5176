"""The name of this process's time zone, in which a node is to read a cron expression."""

import os
import time
import warnings
from contextlib import suppress
from datetime import datetime
from importlib.resources import files
from itertools import islice
from pathlib import Path
from zoneinfo import ZoneInfo

from dayfly.client.request import BadOption

_HALF_YEAR_S = 182 * 86_400

_CGROUPS = Path("/proc/self/cgroup")
_LOCALTIME = Path("/etc/localtime")


def local_zone() -> str:
    """Return the name of this process's zone.

    Raises BadOption if it has none: with a guess, alarms would ring at the wrong hour.
    """
    given = os.environ.get("TZ")
    with suppress(LookupError, ValueError, OSError):
        # For a TZ that it cannot name, tzlocal returns the system's zone, which this process does not use.
        name = _system_zone() if given in (None, ":/etc/localtime", "/etc/localtime") else given
        return ZoneInfo((name or "").removeprefix(":").rpartition("zoneinfo/")[2]).key
    if {*time.tzname} == {"UTC"} and not time.timezone:  # as in a container without /etc/localtime
        return "UTC"
    whose = "this machine's time zone" if given is None else f"the time zone in TZ={given!r}"
    raise BadOption(f"{whose} has no known name; give one, as in --tz Europe/Berlin")


def zone_warning(name: str, cron: str, now_ms: int) -> str:
    """Return why the job may not be started by the zone that `local_zone` has named, or an empty text."""
    cron_zone = os.environ.get("CRON_TZ")
    if cron_zone and cron_zone != name:
        return (
            f"the schedule is read in {name}, but CRON_TZ is {cron_zone}, which only some crons obey;"
            f" add --tz {cron_zone} if yours does, and --tz {name} if not"
        )
    zone = _packaged_zone(name)
    now_s = now_ms / 1000
    for time_s in (now_s, now_s + _HALF_YEAR_S):  # two zones may differ only in summer
        own = datetime.fromtimestamp(time_s).astimezone()
        if own.astimezone(zone).utcoffset() != own.utcoffset():
            return (
                f"the schedule is read in {name}, but this machine's clock goes by {own:%Z (%z)};"
                " name its zone, as in --tz Europe/Berlin"
            )
        if _debian_cron_differs(cron, zone, time_s):
            return (
                f"the schedule is read in {name}, but Debian's cron ignores TZ, and starts jobs by the"
                " system's zone; add --tz with the zone that timedatectl shows"
            )
    return ""


def _debian_cron_differs(cron: str, zone: ZoneInfo, time_s: float) -> bool:
    """Return whether this job is one of Debian's cron, and starts at other times than `cron` has in `zone`.

    Only the system's own service counts: in a container, the daemon itself may have the same TZ.
    """
    try:
        if "TZ" not in os.environ or b"/cron.service\n" not in _CGROUPS.read_bytes():
            return False
        with _LOCALTIME.open("rb") as file:
            system = ZoneInfo.from_file(file)
    except (OSError, ValueError):
        return False
    from cronsim import CronSim, CronSimError  # slow import

    if cron.startswith("@"):  # All but one of the macros begin at midnight.
        cron = "0 * * * *" if cron.lower() == "@hourly" else "0 0 * * *"
    try:
        expected, started = (
            [match.timestamp() for match in islice(CronSim(cron, datetime.fromtimestamp(time_s, each)), 2)]
            for each in (zone, system)
        )
    except CronSimError:
        return False
    return expected != started


def _packaged_zone(name: str) -> ZoneInfo:
    """Return the zone from the package tzdata, if that has it.

    The system's file may hold another zone: a mount on /etc/localtime replaces the file that it links to.
    """
    try:
        with files("tzdata.zoneinfo").joinpath(name).open("rb") as file:
            return ZoneInfo.from_file(file)
    except (ImportError, OSError):
        return ZoneInfo(name)


def _system_zone() -> str | None:
    from tzlocal import get_localzone_name  # slow import

    with warnings.catch_warnings(action="ignore"):
        return get_localzone_name()
