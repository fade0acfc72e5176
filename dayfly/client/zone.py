"""The name of this process's time zone, in which a node is to read a cron expression."""

import os
import time
import warnings
from contextlib import suppress
from datetime import datetime
from importlib.resources import files
from zoneinfo import ZoneInfo

from dayfly.client.request import BadOption

_HALF_YEAR_S = 182 * 86_400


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


def zone_warning(name: str, now_ms: int) -> str:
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
    return ""


def _packaged_zone(name: str) -> ZoneInfo:
    """Return the zone from the package tzdata, if that has it.

    The system's file may hold another zone: a mount on /etc/localtime replaces the file that it links to.
    """
    try:
        with files("tzdata.zoneinfo").joinpath(name).open("rb") as file:
            return ZoneInfo.from_file(file)
    except ImportError, OSError:
        return ZoneInfo(name)


def _system_zone() -> str | None:
    from tzlocal import get_localzone_name  # slow import

    with warnings.catch_warnings(action="ignore"):
        return get_localzone_name()
