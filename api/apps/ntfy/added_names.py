"""The names that ntfy's routes ignored before release 0.2.0, and now read.

They are parameters and keys of JSON in another letter case, `in` and `at` in JSON, and `Dayfly-*` headers.
Programs may send them with meanings of their own, so a post that fails because of one is tried without it.
"""

from collections.abc import Collection, Iterator
from contextlib import suppress

import msgspec

from api.apps.ntfy.bodies import TEXT_KEYS
from api.apps.ntfy.posting import FIELD_BY_NAME, JsonMessage, NtfyParams, merged
from api.http.params import Query
from node.inputs.json_text import DELAY_NAMES, known_fields

# Bounds the attempts for one request.
SINGLES_MAX = 4

_KEYS = (*JsonMessage.__struct_fields__, *DELAY_NAMES, *TEXT_KEYS)


def without_added(params: NtfyParams, json: bytes) -> Iterator[tuple[list[str], NtfyParams, bytes]]:
    """Yield the names left out and the rest of the request: first without one name, last without all.

    `json` is the body of a post to `/`, or else empty.
    """
    query = params.query
    fields: dict[str, msgspec.Raw] = {}
    if not isinstance(query, Query):
        return
    with suppress(ValueError, RecursionError):
        fields = known_fields(json, _KEYS) if json else {}
    names = {
        *(name for name, _ in query.pairs if not name.islower() and name.lower() in FIELD_BY_NAME),
        *(name for name in params.headers if name.startswith("dayfly-") and name in FIELD_BY_NAME),
        *(key for key in fields if key not in (*JsonMessage.__struct_fields__, *TEXT_KEYS)),
    }

    def without(left_out: Collection[str]) -> tuple[list[str], NtfyParams, bytes]:
        headers = {n: v for n, v in params.headers.items() if not (n in left_out and n.startswith("dayfly-"))}
        pairs = [(name, value) for name, value in query.pairs if name not in left_out or name.islower()]
        kept = {key: value for key, value in fields.items() if key not in left_out}
        rest = NtfyParams(headers, Query(b"", lambda _: merged(pairs), params.notes), notes=params.notes)
        return sorted(left_out), rest, msgspec.json.encode(kept) if fields else json

    yield from (without([name]) for name in sorted(names)[:SINGLES_MAX])
    if len(names) > 1:
        yield without(names)
