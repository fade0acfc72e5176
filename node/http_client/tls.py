"""The TLS context of every connection that verifies a server by an authority."""

import ssl
from ssl import create_default_context  # Apprise's process replaces `ssl.create_default_context`.
from typing import Any


def verifying_context(purpose: ssl.Purpose = ssl.Purpose.SERVER_AUTH, **trusted: Any) -> ssl.SSLContext:
    """Return a context that checks the chain, the dates and the host name as curl does.

    It takes the arguments of `ssl.create_default_context`. That function also enforces the form that RFC 5280
    gives to extensions, which many private authorities lack, such as one from a plain `openssl req -x509`.
    """
    context = create_default_context(purpose, **trusted)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context
