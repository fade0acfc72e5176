"""The name of this process's time zone, in which a node is to read a cron expression."""

import os
import time
import warnings
from contextlib import suppress
from zoneinfo import ZoneInfo

from node.client.request import BadOption


def local_zone() -> str:
    """Raises BadOption if the zone has no name: with a guess, alarms would ring at the wrong hour."""
    given = os.environ.get("TZ")
    with suppress(LookupError, ValueError, OSError):
        # For a TZ that it cannot name, tzlocal returns the system's zone, which this process does not use.
        name = _system_zone() if given in (None, ":/etc/localtime", "/etc/localtime") else given
        return ZoneInfo((name or "").removeprefix(":").rpartition("zoneinfo/")[2]).key
    if {*time.tzname} == {"UTC"} and not time.timezone:  # as in a container without /etc/localtime
        return "UTC"
    whose = "this machine's time zone" if given is None else f"the time zone in TZ={given!r}"
    raise BadOption(f"{whose} has no known name; give one, as in --tz Europe/Berlin")


def _system_zone() -> str | None:
    from tzlocal import get_localzone_name  # slow import

    with warnings.catch_warnings(action="ignore"):
        return get_localzone_name()
