"""The size up to which a write to a subscriber needs no room."""

from api.http.outgoing import SMALL_BYTES_MAX as SMALL_BYTES_MAX
