"""Which series a record belongs to, and its place in it. Nodes and signing clients share these rules.

The name of a member is its id with the attribute `series` in place of the last part: `home/IYGCnSJObD2Z` with
`series: temp` is a value of `home/temp`. A name that cannot be written so stands whole in the attribute,
percent-encoded after `WHOLE`.
"""

import re
from typing import Final
from urllib.parse import unquote

from validator.record import Record
from validator.size_and_time import ID_BYTES_MAX

# Unix milliseconds, then the digest.
Rank = tuple[int, bytes]

WHOLE: Final = "//"

# The ids of plans (node/series/plan.py), with the version of their format.
PLAN_PREFIX: Final = ".later/plan-v1/"

# On a failure, and on the plan that follows it. The next report reads it there, because the failure can
# expire before a daily job runs again.
FAILED_TAG: Final = "command-failed"

_TOKEN_BYTES_MAX: Final = 32
_NTFY_NAME: Final = re.compile(r"[-_A-Za-z0-9]{1,64}/[-_A-Za-z0-9]{1,64}")
_PLANNED: Final = re.compile(r"(?:^|\n)planned: ([0-9]{1,18})\n")


def name_in(id: str, series: str) -> str:
    """Return the name for an id and its attribute `series`. Without the attribute, the id is the name."""
    if series.startswith(WHOLE):
        # With ed25519, the beginning of the id says who may post. So it must be that of the name.
        name, (head, _, token) = unquote(series.removeprefix(WHOLE)), id.rpartition("~")
        if name and len(token.encode(errors="replace")) <= _TOKEN_BYTES_MAX and head == _head(name, token):
            return name
    return id[: id.rfind("/") + 1] + series if series else id


def name_of(record: Record) -> str:
    return name_in(record.id, record.attributes.get("series", ""))


def rank_of(record: Record) -> Rank:
    """The highest is the newest. A message from a plan ranks by when it was planned, not when it was due."""
    planned = _PLANNED.search(record.label) if "planned: " in record.label else None
    return record.time_stamp if planned is None else int(planned[1]), record.digest


def follows_from_plan(record: Record) -> bool:
    """Whether this is a plan's message, a copy of a plan, or an empty plan."""
    if record.id.startswith(PLAN_PREFIX):
        return "~" in record.id
    return _PLANNED.search(record.label) is not None


def member(name: str, token: str) -> tuple[str, str]:
    """Return the id and the attribute `series` for a new member. `token` is unique, short and ASCII.

    A name that ntfy could post to gets ntfy's form of id. Other ids begin with as much of the name as fits,
    so that whoever selects the name by a prefix also gets its members.
    """
    topic, slash, last = name.rpartition("/")
    if _NTFY_NAME.fullmatch(name):
        return f"{topic}/{token}", last
    head = _head(name, token)
    if last and last == last.strip(" ") and head.startswith(topic + slash):
        return f"{head}~{token}", last
    return f"{head}~{token}", WHOLE + name.replace("%", "%25").replace(" ", "%20")


def _head(name: str, token: str) -> str:
    return name.encode(errors="replace")[: ID_BYTES_MAX - len(token) - 1].decode(errors="ignore")
