"""The async classes, also under the names that they had when they served only trio."""

from dayfly.client.async_client import AsyncClient
from dayfly.client.watching.async_watch import AsyncValueWatch, AsyncWatch

__all__ = ["AsyncClient", "AsyncValueWatch", "AsyncWatch", "TrioClient", "TrioWatch"]

TrioClient = AsyncClient
TrioWatch = AsyncWatch
