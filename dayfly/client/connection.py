"""The import path of `fingerprint_of` in earlier releases. The code is in `node.http_client.connection`."""

from node.http_client.connection import fingerprint_of

__all__ = ["fingerprint_of"]
