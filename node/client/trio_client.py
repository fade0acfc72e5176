"""The async classes, also under the names that they had when they served only trio."""

from node.client.async_client import AsyncClient
from node.client.watching.async_watch import AsyncValueWatch, AsyncWatch

__all__ = ["AsyncClient", "AsyncValueWatch", "AsyncWatch", "TrioClient", "TrioWatch"]

TrioClient = AsyncClient
TrioWatch = AsyncWatch
