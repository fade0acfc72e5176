"""Limit what a client may publish that has only the right to send messages of UnifiedPush."""

from typing import Final

from api.access.grant import current_grant
from api.apps.ntfy.posting import ENCRYPTED_BYTES_MAX
from api.apps.ntfy.publishing import Publication
from api.errors import Problem

# These would make a value, a plan or an attachment of the message.
_BARRED: Final = ("sequence_id", "delay", "filename", "attach")


def within_rights(sent: Publication, *, is_whole: bool = True) -> Publication:
    """Return what to publish. `is_whole` is False if the body goes on. Raises Problem."""
    grant = current_grant()
    if not grant.is_push:
        return sent
    for field in _BARRED:
        if sent.params.value(field):
            raise grant.refusal(f"set {field} in a message of UnifiedPush")
    if not is_whole or len(sent.body or sent.params.message().encode()) > ENCRYPTED_BYTES_MAX:
        detail = f"a message of UnifiedPush may have at most {ENCRYPTED_BYTES_MAX} bytes"
        raise Problem("too-large", detail, ntfy=41301)
    # The body is now opaque: it is no file, and neither a form nor a template can take fields from it.
    return sent._replace(params=sent.params.with_fields({"up": "1"}), content_type="")
