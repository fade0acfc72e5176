"""Finds a prefix that misses the names it was meant for.

`home/temp` selects a name but not the ids of its values, and `home/*` is taken literally.
"""

import threading
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

import msgspec

from dayfly.client.base_client import BaseClient
from dayfly.client.http.encoding import with_query
from dayfly.client.request import NodeAddress
from dayfly.client.selection import Selection, start_of_ids
from dayfly.client.transport import Transport
from node.http_client.errors import DayflyError
from node.inputs.prefix import start_of_pattern
from node.schema.results import Series

# How many names under a prefix are looked at. Each comes with its newest value.
_NAMES_MAX = 10


class _Listing(msgspec.Struct):
    series: list[Series]


class MissedName(NamedTuple):
    prefix: str
    name: str

    def warning(self, fix: str) -> str:
        ids = f"{start_of_ids(self.prefix)}ID"
        return (
            f"the prefix {self.prefix!r} misses the values of {self.name!r}, whose ids are {ids}; write {fix}"
        )


def missed_names(client: BaseClient, selection: Selection) -> Iterator[MissedName]:
    """Yield one missed name for each prefix that has any. This raises no error of a request."""
    for prefix in _doubtful_prefixes(selection):
        rows = list[Series]()
        path = with_query("/v1/series", {"prefix": prefix, "limit": _NAMES_MAX})
        with suppress(DayflyError), client.ask("GET", path) as response:
            rows = response.decode(_Listing).series
        for row in rows:
            if row.name not in selection.names and not start_of_ids(row.name).startswith(prefix):
                yield MissedName(prefix, row.name)
                break


def _doubtful_prefixes(selection: Selection) -> list[str]:
    """Return the prefixes that can have this mistake. Most cannot, and cost no request."""
    return [each for each in selection.prefixes if not start_of_ids(each).startswith(selection.prefixes)]


def warn_of_patterns(transport: Transport, selection: Selection) -> None:
    """Warn of each prefix or name that looks like a pattern, because its watch would stay silent."""
    if not transport.warns_of_patterns:
        return
    for kind, texts in (("prefix", selection.prefixes), ("name", sorted(selection.names))):
        for text in texts:
            if (start := start_of_pattern(text)) is not None:
                transport.warn(f"the {kind} {text!r} cannot have wildcards; write prefix={start!r}")


class NameAdvice:
    """Warns a watch once of the names that it misses.

    It asks in its own thread and through its own client, so a slow or failed request cannot affect the watch.
    """

    def __init__(
        self, addresses: Sequence[NodeAddress], transport: Transport, timeout_s: float, selection: Selection
    ) -> None:
        self._addresses = addresses
        self._transport = transport
        self._timeout_s = timeout_s
        self._selection = selection
        self._is_due = bool(_doubtful_prefixes(selection))

    def start(self) -> None:
        if self._is_due:
            self._is_due = False
            with suppress(RuntimeError):  # The process may start no further thread.
                threading.Thread(target=self._warn, name="dayfly advice", daemon=True).start()

    def _warn(self) -> None:
        with BaseClient(self._addresses, self._timeout_s) as client:
            client.transport.warn = self._transport.warn
            for missed in missed_names(client, self._selection):
                self._transport.warn(missed.warning(self._transport.name_argument(missed.name)))
