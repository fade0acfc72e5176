"""One line of the report of `dayfly doctor`."""

from dataclasses import dataclass
from typing import Literal

Level = Literal["good", "warning", "bad"]


@dataclass(frozen=True, slots=True)
class Finding:
    """The field names are those of `--json`. `fix` is empty if all is well."""

    check: str
    level: Level
    found: str
    fix: str = ""
