"""The Python client for asyncio and trio. Each method runs that of `Client` in a thread.

You can cancel a call at any time, but a cancelled post may have stored its record.
"""

from collections.abc import AsyncGenerator, Iterator, Mapping, Sequence
from datetime import datetime
from functools import partial
from itertools import islice
from pathlib import Path
from typing import IO, Any, Literal, Self, TypeVar

from node.client.async_watch import AsyncValueWatch, AsyncWatch
from node.client.client import Client
from node.client.event_loop import in_loop, in_thread
from node.client.listing import record_groups
from node.client.progress import WatchState
from node.client.request import LISTING_LIMIT, RESPONSE_TIMEOUT_S
from node.client.transfer import FileProgress, OnFileProgress
from node.schema.files import FileView
from node.schema.media import VideoView
from node.schema.records import ReceivedRecord
from node.schema.results import Definition, Pause, PauseReceipt, Plan, Receipt, Series
from node.schema.status import CheckDetail, Status

_T = TypeVar("_T")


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
    ) -> None:
        self._client = Client(*nodes, user=user, token=token, ca=ca, timeout_s=timeout_s)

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

    async def post(
        self,
        raw: str | bytes,
        *,
        id: str | None = None,
        signature: str | None = None,
        attributes: Mapping[str, str] | None = None,
        ttl: str | int | None = None,
        wait: Literal["all"] | int | None = None,
        wait_s: float = 2.0,
        prefix: str = "",
    ) -> Receipt:
        """Post a record. See `Client.post`."""
        given = partial(self._client.post, raw, id=id, signature=signature, attributes=attributes, ttl=ttl)
        return await in_thread(partial(given, prefix=prefix, wait=wait, wait_s=wait_s))

    async def retract(
        self,
        id: str,
        *,
        signature: str | None = None,
        wait: Literal["all"] | int | None = None,
        wait_s: float = 2.0,
    ) -> Receipt:
        """Retract a record. See `Client.retract`."""
        return await in_thread(
            partial(self._client.retract, id, signature=signature, wait=wait, wait_s=wait_s)
        )

    async def list(
        self, *, since: str = "all", prefix: str = "", search: str = "", last: int | None = None
    ) -> AsyncGenerator[ReceivedRecord]:
        """Yield the records that have not expired. See `Client.list`.

        If you leave the loop early, close the generator (`contextlib.aclosing`).
        """
        groups = record_groups(self._client, since, prefix, search, last)
        while (group := await in_thread(partial(next, groups, None))) is not None:
            for record in group:
                yield record

    async def get(self, id: str) -> ReceivedRecord | None:
        """Return the record with this id, or None. See `Client.get`."""
        return await in_thread(partial(self._client.get, id))

    async def set(
        self,
        name: str,
        raw: str | bytes,
        *,
        attributes: Mapping[str, str] | None = None,
        ttl: str | int | None = None,
        key_file: Path | None = None,
        wait: Literal["all"] | int | None = None,
        wait_s: float = 2.0,
    ) -> Receipt:
        """Give `name` a new value. See `Client.set`."""
        given = partial(self._client.set, name, raw, attributes=attributes, ttl=ttl, key_file=key_file)
        return await in_thread(partial(given, wait=wait, wait_s=wait_s))

    async def newest(self, name: str) -> ReceivedRecord | None:
        """Return the current value of `name`, or None. See `Client.newest`."""
        return await in_thread(partial(self._client.newest, name))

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

    async def schedule(
        self,
        raw: str | bytes,
        *,
        delay: str | float | None = None,
        at: datetime | None = None,
        name: str | None = None,
        attributes: Mapping[str, str] | None = None,
        ttl: str | int | None = None,
    ) -> Plan:
        """Have the nodes post a text later. See `Client.schedule`."""
        given = partial(self._client.schedule, raw, delay=delay, at=at, name=name)
        return await in_thread(partial(given, attributes=attributes, ttl=ttl))

    async def expect(
        self,
        name: str,
        within: str | float | None = None,
        raw: str | None = None,
        *,
        cron: str | None = None,
        grace: str | float | None = None,
        tz: str | None = None,
        remind: str | float | None = None,
        values: bool = False,
        failure: str | None = None,
        attributes: Mapping[str, str] | None = None,
        ttl: str | int | None = None,
        failures: int | str | None = None,
        keep_output: bool = False,
        run_id: str | None = None,
        run_time: float | None = None,
        exit_code: int | None = None,
        signal: str | None = None,
    ) -> Plan:
        """Define the check `name`, and report. See `Client.expect`."""
        given = partial(
            self._client.expect, name, within, raw, failure=failure, attributes=attributes, ttl=ttl
        )
        given = partial(given, cron=cron, grace=grace, tz=tz, remind=remind, values=values)
        given = partial(given, failures=failures, keep_output=keep_output)
        given = partial(given, run_id=run_id, run_time=run_time, exit_code=exit_code, signal=signal)
        return await in_thread(given)

    async def define(
        self,
        name: str,
        within: str | float | None = None,
        raw: str | None = None,
        *,
        cron: str | None = None,
        grace: str | float | None = None,
        tz: str | None = None,
        remind: str | float | None = None,
        values: bool = False,
        failures: int | str | None = None,
        keep_output: bool = False,
        attributes: Mapping[str, str] | None = None,
        ttl: str | int | None = None,
    ) -> Definition:
        """State the check `name`, and report nothing. See `Client.define`."""
        given = partial(self._client.define, name, within, raw, attributes=attributes, ttl=ttl)
        given = partial(given, cron=cron, grace=grace, tz=tz, remind=remind, values=values)
        return await in_thread(partial(given, failures=failures, keep_output=keep_output))

    async def report(
        self,
        name: str,
        *,
        failure: str | None = None,
        run_id: str | None = None,
        run_time: float | None = None,
        exit_code: int | None = None,
        signal: str | None = None,
    ) -> None:
        """Report under the stored definition. See `Client.report`."""
        given = partial(self._client.report, name, failure=failure, run_id=run_id, run_time=run_time)
        return await in_thread(partial(given, exit_code=exit_code, signal=signal))

    async def check(self, name: str) -> CheckDetail:
        """Return a check with its runs. See `Client.check`."""
        return await in_thread(partial(self._client.check, name))

    async def checks(self, *, prefix: str = "") -> AsyncGenerator[CheckDetail]:
        """Yield the checks that begin with `prefix`. See `Client.checks`, and `list` for leaving early."""
        rows = self._client.checks(prefix=prefix)
        while page := await in_thread(partial(_page, rows)):
            for row in page:
                yield row

    async def pause(self, name: str, duration: str | float) -> PauseReceipt:
        """Hold back the alarms of `name` for a time. See `Client.pause`."""
        return await in_thread(partial(self._client.pause, name, duration))

    async def resume(self, name: str) -> PauseReceipt:
        """End the pause of `name`. See `Client.resume`."""
        return await in_thread(partial(self._client.resume, name))

    async def pauses(self) -> Sequence[Pause]:
        """Return the pauses that have not ended. See `Client.pauses`."""
        return await in_thread(self._client.pauses)

    async def status(self) -> Status:
        """Return whether everything is fine. See `Client.status`."""
        return await in_thread(self._client.status)

    async def retract_series(self, name: str) -> None:
        """Retract all values of `name`, cancel its plan and end its check. See `Client.retract_series`."""
        return await in_thread(partial(self._client.retract_series, name))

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

    async def files(
        self, *, since: str = "all", prefix: str = "", search: str = "", last: int | None = None
    ) -> Sequence[FileView]:
        """Return the files that have not expired. See `Client.files`."""
        return await in_thread(
            partial(self._client.files, since=since, prefix=prefix, search=search, last=last)
        )

    async def video(self, id: str, *, wait_s: float = 0) -> VideoView:
        """Return an uploaded video's encoding state and where to play it. See `Client.video`."""
        return await in_thread(partial(self._client.video, id, wait_s=wait_s))

    async def show(self, path: str) -> dict[str, Any]:
        """Return the state of a node or of its peers as a JSON object. See `Client.show`."""
        return await in_thread(partial(self._client.show, path))

    def watch(self, *, since: str = "now", prefix: str = "", resume: WatchState | None = None) -> AsyncWatch:
        """Return an async iterator that waits for new records and never ends. See `Client.watch`."""
        return AsyncWatch(self._client.watch(since=since, prefix=prefix, resume=resume))

    def watch_values(self, prefix: str = "") -> AsyncValueWatch:
        """Return an async iterator of the current values, and then of changes. See `Client.watch_values`."""
        return AsyncValueWatch(self._client.watch_values(prefix))


def _report(on_progress: OnFileProgress | None, progress: FileProgress) -> None:
    """Run `on_progress` in the loop's thread. After a cancellation, this raises and so ends the transfer."""

    def report() -> None:
        if on_progress is not None:
            on_progress(progress)

    in_loop(report)


def _page(items: Iterator[_T]) -> Sequence[_T]:
    return [*islice(items, LISTING_LIMIT)]
