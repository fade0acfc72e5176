"""All planted bugs. To add one, write a function that plants it and a `Bug`, in one of the files
`of_….py`."""

from tests.planted import (
    of_agreement,
    of_checks,
    of_files,
    of_links,
    of_members,
    of_notify,
    of_plans,
    of_records,
    of_spreading,
    of_tokens,
    of_tombstones,
    of_unsent,
)

BUGS = (
    *of_records.BUGS,
    *of_links.BUGS,
    *of_spreading.BUGS,
    *of_agreement.BUGS,
    *of_tombstones.BUGS,
    *of_files.BUGS,
    *of_plans.BUGS,
    *of_tokens.BUGS,
    *of_members.BUGS,
    *of_checks.BUGS,
    *of_notify.BUGS,
    *of_unsent.BUGS,
)
