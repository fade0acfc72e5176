"""The end of a check's last failure, which `StoredCheck.keep_output` keeps in `output/NAME`.

The node that takes the failure writes the entry. Every node erases it as soon as it sees a reason to, because
the node that caused it may not have had this entry yet:

- The check has ended, or was stated without the option.
- The failure was retracted.
- A later failure has come.

The tombstone is one version above the entry, so all nodes write the same one, and a newer output beats it.
"""

from collections.abc import Callable, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cluster.protocol.table_messages import RegistryEntry
from cluster.registry.machines import TimeMs
from cluster.registry.quotas import QUOTAS
from cluster.registry.table import RegistryTable, read_value
from node.apps.alerts.checks.entries import CHECK, OUTPUT, StoredCheck
from node.apps.alerts.checks.reports import Reports
from node.apps.reading import if_readable
from node.inputs.output import last_bytes
from node.inputs.run import without_heading
from storage import Store

OUTPUT_BYTES_MAX: Final = 1_000


class Output(Struct, frozen=True):
    """The output of the run that ended at `at`.

    Attributes:
        id: that of the failure's record, or the id that it would have had.
        posted_id: that of the record which opened this alert, if it is another.
        defined: the version of the definition that asked for it. An earlier one is no reason to erase it.
    """

    at: TimeMs
    text: str
    id: str
    posted_id: str
    defined: int


class Outputs:
    """Writes and erases the kept outputs of all checks."""

    def __init__(
        self,
        table: RegistryTable,
        write: Callable[[Sequence[RegistryEntry]], None],
        store: Store,
        reports: Reports,
    ) -> None:
        self._table = table
        self._write = write
        self._store = store
        self._reports = reports
        self._ids: dict[str, tuple[str, ...]] = {}  # by name, the ids whose retraction erases the output
        self._names: dict[str, str] = {}  # the reverse

    def get(self, name: str) -> Output | None:
        return read_value(self._table.of_kind(OUTPUT).get(name), Output)

    def keep(self, name: str, at: int, failure: str, id: str, *, continues: bool) -> str:
        """Keep the end of a failure in place of the last one. Return a warning, if any.

        `continues` says that it is not posted, because an earlier failure in a row was.
        """
        definition = self._table.of_kind(CHECK).get(name)
        if definition is None:
            return ""
        text = without_heading(name, failure).strip().encode(errors="replace").decode()
        earlier = self.get(name)
        posted_id = ""
        if continues and earlier is not None:
            posted_id = earlier.posted_id or earlier.id
        output = Output(at, last_bytes(text, OUTPUT_BYTES_MAX), id, posted_id, definition.version)
        entry = self._table.edit(f"{OUTPUT}/{name}", output, at)
        limit = self._table.limit_met(entry.key, len(entry.value))
        if text and not limit:
            self._write([entry])
            return ""
        self._erase(name)
        return f"{limit}, so this output is not kept; {QUOTAS[OUTPUT].fix}" if text else ""

    def note_posted(self, name: str, id: str) -> None:
        """Note the id under which a failure was posted after a pause."""
        output = self.get(name)
        if output is not None and output.posted_id != id:
            self._write([self._table.edit(f"{OUTPUT}/{name}", replace(output, posted_id=id), 0)])

    def note_tombstone(self, id: str) -> str | None:
        """Erase the output that belongs to this retracted record, if any, and return its check's name."""
        name = self._names.get(id)
        if name is not None:
            self._erase(name)
        return name

    def follow(self, name: str, wall_ms: int) -> None:
        """Erase the output if it is not to be kept. Call this when an entry of the check has changed."""
        for id in self._ids.pop(name, ()):
            self._names.pop(id, None)
        output = self.get(name)
        if output is None:
            return
        ids = tuple(filter(None, (output.id, output.posted_id)))
        if self._is_unwanted(name, output) or any(self._is_retracted(id, wall_ms) for id in ids):
            self._erase(name)
            return
        self._ids[name] = ids
        self._names.update(dict.fromkeys(ids, name))

    def _is_unwanted(self, name: str, output: Output) -> bool:
        definition = self._table.get(f"{CHECK}/{name}")
        if definition is not None and definition.version >= output.defined:
            check = read_value(definition, StoredCheck)
            if check is None or not check.keep_output:
                return True
        failure = self._reports.history(name).failure
        return failure is not None and failure.at > output.at

    def _is_retracted(self, id: str, wall_ms: int) -> bool:
        record = if_readable(self._store.get, id, wall_ms)
        return record is not None and record.is_tombstone

    def _erase(self, name: str) -> None:
        if name in self._table.of_kind(OUTPUT):
            self._write([self._table.tombstone(f"{OUTPUT}/{name}", 0)])
