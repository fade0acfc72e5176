"""The Python client for asyncio and trio. Each method runs that of `Client` in a thread.

You can cancel a call at any time. It then sends nothing new, but what it has sent may still take effect.
"""

import inspect
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import IO, Any, Concatenate, Literal, Self

from dayfly.client.cancellation import Cancellation, cancelled_by
from dayfly.client.client import Client
from dayfly.client.event_loop import in_loop, in_thread
from dayfly.client.listing import ListQuery, record_groups
from dayfly.client.progress import WatchState
from dayfly.client.request import LISTING_LIMIT, RESPONSE_TIMEOUT_S
from dayfly.client.selection import Selection
from dayfly.client.transfer import FileProgress, OnFileProgress
from dayfly.client.watching.async_watch import AsyncValueWatch, AsyncWatch
from node.schema.files import FileView
from node.schema.records import ReceivedRecord
from node.schema.results import Series
from node.schema.status import CheckDetail


def _threaded[**P, T](
    name: str, method: Callable[Concatenate[Client, P], T]
) -> Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]]:
    """Return the async form of a method of `Client`, with the same signature and docstring.

    A user's test may patch `Client`, even before this module is imported. So each call looks `name` up.
    """

    async def call(self: AsyncClient, /, *args: P.args, **kwargs: P.kwargs) -> T:
        blocking: Callable[P, T] = getattr(self._client, name)
        return await in_thread(partial(blocking, *args, **kwargs))

    # `update_wrapper` would set `__wrapped__`, from which `unittest.mock` concludes that the method blocks.
    call.__name__ = name
    call.__qualname__ = f"AsyncClient.{name}"
    call.__doc__ = method.__doc__
    with suppress(NameError):  # The annotations of a test double need not resolve.
        call.__annotations__ = inspect.get_annotations(method, eval_str=True)
        vars(call)["__signature__"] = inspect.signature(method, eval_str=True)
    return call


class AsyncClient:
    """Posts, lists and watches records, like `Client`, but with async methods for asyncio and trio.

    It takes the same arguments as `Client` and raises the same exceptions.
    """

    def __init__(
        self,
        *nodes: str,
        user: str = "",
        token: str = "",
        ca: Path | None = None,
        timeout_s: float | None = RESPONSE_TIMEOUT_S,
        signing_key_file: str | Path | None = None,
    ) -> None:
        self._client = Client(
            *nodes, user=user, token=token, ca=ca, timeout_s=timeout_s, signing_key_file=signing_key_file
        )

    def close(self) -> None:
        """Close the kept connections. This never waits. See `Client.close`."""
        self._client.close()

    async def aclose(self) -> None:
        """Do the same as `close`."""
        self.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    post = _threaded("post", Client.post)
    post_many = _threaded("post_many", Client.post_many)
    retract = _threaded("retract", Client.retract)
    get = _threaded("get", Client.get)
    set = _threaded("set", Client.set)
    newest = _threaded("newest", Client.newest)
    schedule = _threaded("schedule", Client.schedule)
    expect = _threaded("expect", Client.expect)
    define = _threaded("define", Client.define)
    report = _threaded("report", Client.report)
    check = _threaded("check", Client.check)
    pause = _threaded("pause", Client.pause)
    resume = _threaded("resume", Client.resume)
    pauses = _threaded("pauses", Client.pauses)
    status = _threaded("status", Client.status)
    retract_series = _threaded("retract_series", Client.retract_series)
    files = _threaded("files", Client.files)
    video = _threaded("video", Client.video)
    show = _threaded("show", Client.show)

    async def list(
        self,
        *,
        since: str = "all",
        prefix: str | Sequence[str] = "",
        search: str = "",
        last: int | None = None,
    ) -> AsyncGenerator[ReceivedRecord]:
        """Yield the records that have not expired. See `Client.list`.

        If you leave the loop early, close the generator (`contextlib.aclosing`).
        """
        groups = record_groups(self._client, ListQuery(Selection(prefix), since, search), last)
        while (group := await in_thread(partial(next, groups, None))) is not None:
            for record in group:
                yield record

    async def history(self, name: str) -> AsyncGenerator[ReceivedRecord]:
        """Yield the values of `name`, newest first. See `Client.history`, and `list` for leaving early."""
        values = self._client.history(name)
        while page := await in_thread(partial(_page, values)):
            for value in page:
                yield value

    async def series(self, *, prefix: str = "", waiting: bool = False) -> AsyncGenerator[Series]:
        """Yield the names that begin with `prefix`. See `Client.series`, and `list` for leaving early."""
        rows = self._client.series(prefix=prefix, waiting=waiting)
        while page := await in_thread(partial(_page, rows)):
            for row in page:
                yield row

    async def checks(self, *, prefix: str = "") -> AsyncGenerator[CheckDetail]:
        """Yield the checks that begin with `prefix`. See `Client.checks`, and `list` for leaving early."""
        rows = self._client.checks(prefix=prefix)
        while page := await in_thread(partial(_page, rows)):
            for row in page:
                yield row

    async def send(
        self,
        file: str | Path | IO[bytes],
        *,
        id: str | None = None,
        name: str | None = None,
        type: str | None = None,
        attributes: Mapping[str, str] | None = None,
        ttl: str | int | None = None,
        key_file: Path | None = None,
        wait: Literal["all"] | int | None = None,
        wait_s: float | None = None,
        on_progress: OnFileProgress | None = None,
        resume_dir: Path | None = None,
        version: bool = False,
    ) -> FileView:
        """Upload a file. See `Client.send`."""
        given = partial(self._client.send, file, id=id, name=name, type=type, attributes=attributes, ttl=ttl)
        given = partial(given, key_file=key_file, wait=wait, wait_s=wait_s, resume_dir=resume_dir)
        return await in_thread(partial(given, version=version, on_progress=partial(_report, on_progress)))

    async def fetch(
        self,
        id: str,
        to: str | Path | IO[bytes] = ".",
        *,
        force: bool = False,
        on_progress: OnFileProgress | None = None,
        exact: bool = False,
    ) -> FileView:
        """Download a file. See `Client.fetch`."""
        report = partial(_report, on_progress)
        return await in_thread(
            partial(self._client.fetch, id, to, force=force, on_progress=report, exact=exact)
        )

    def watch(
        self,
        *,
        since: str = "now",
        prefix: str | Sequence[str] | None = None,
        names: str | Sequence[str] | None = None,
        resume: WatchState | None = None,
        wait_for_node: bool = False,
        retractions: bool = False,
    ) -> AsyncWatch:
        """Return an async iterator that waits for new records and never ends. See `Client.watch`."""
        watch = partial(self._client.watch, since=since, resume=resume, wait_for_node=wait_for_node)
        return AsyncWatch(watch(prefix=prefix, names=names, retractions=retractions))

    def watch_values(self, prefix: str = "", *, wait_for_node: bool = False) -> AsyncValueWatch:
        """Return an async iterator of the current values, and then of changes. See `Client.watch_values`."""
        return AsyncValueWatch(self._client.watch_values(prefix, wait_for_node=wait_for_node))


TrioClient = AsyncClient
TrioWatch = AsyncWatch


def _report(on_progress: OnFileProgress | None, progress: FileProgress) -> None:
    """Run `on_progress` in the loop's thread. After a cancellation, this raises and so ends the transfer."""

    def report() -> None:
        if on_progress is not None:
            on_progress(progress)

    # A task that `on_progress` starts inherits this context, and must not be cancelled at the transfer's end.
    with cancelled_by(Cancellation()):
        in_loop(report)


def _page[T](items: Iterator[T]) -> Sequence[T]:
    return [*islice(items, LISTING_LIMIT)]
