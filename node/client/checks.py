"""The requests behind the client's methods for checks, pauses and the status."""

from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import Final
from uuid import uuid4

import msgspec

from node.client.encoding import attribute_headers, record_path, with_query
from node.client.request import BadOption, NodeResponse
from node.client.series import OLD_NODE, TEXT, SeriesRequests, is_from_old_node, name_path, span_text
from node.http_client.errors import NodeRefused, NodeUnreachable
from node.new_id import new_id
from node.schema.results import Pause, PauseReceipt, Plan
from node.schema.status import Status
from validator.series import FAILED_TAG, id_under

FAILURE_POSTED: Final = "failure-posted"
_POSTED: Final = "the failure was posted all the same"
_OLD: Final = "the node is of an earlier release, without {}; upgrade it"


class When(msgspec.Struct, frozen=True):
    """The arguments of `Client.expect` that make the schedule."""

    within: str | float | None
    cron: str | None
    grace: str | float | None
    tz: str | None
    remind: str | float | None
    values: bool

    def query(self) -> dict[str, object]:
        """Return the schedule as query parameters.

        Raises BadOption. The node judges the limits, the expression and the zone.
        """
        if (self.within is None) == (self.cron is None):
            raise BadOption("give either --within, such as 26h, or --cron, such as '30 2 * * *'")
        remind = self.remind if self.remind in (None, "off") else _span("remind", self.remind)
        query: dict[str, object] = {"remind": remind, "values": 1 if self.values else None}
        if self.cron is None:
            if self.grace is not None or self.tz is not None:
                raise BadOption("--grace and --tz work only with --cron; --within includes the margin")
            return {"in": _span("within", self.within), **query}
        from node.client.zone import local_zone  # slow import

        grace = None if self.grace is None else _span("grace", self.grace)
        return {
            "cron": self.cron,
            "grace": grace,
            "tz": local_zone() if self.tz is None else self.tz,
            **query,
        }


class _Pauses(msgspec.Struct):
    pauses: list[Pause]


class CheckRequests:
    def __init__(
        self, send: Callable[..., AbstractContextManager[NodeResponse]], now_ms: Callable[[], int]
    ) -> None:
        """`send` is `Client.ask`."""
        self._send = send
        self._now_ms = now_ms
        self._series = SeriesRequests(send, now_ms)

    def expect(
        self,
        name: str,
        when: When,
        raw: str | None,
        failure: str | None,
        attributes: Mapping[str, str],
        ttl: str | int | None,
    ) -> Plan:
        """Define a check, and report to it.

        A failure goes in the same request, because one that is sent as a value would end the check of its
        name.
        """
        with self.saving(name, failure):
            query = when.query() | {"back": f"{name} reports again", "failure": failure}
            if raw is None:
                missed = f"for {query['in']}" if when.cron is None else f"on its schedule ({when.cron})"
                raw = f"{name} has not reported {missed}"
            try:
                plan = self._series.schedule(name, raw, query, attributes, ttl)
            except NodeRefused as refused:
                # Earlier releases ignore `cron`, and then miss the time. They have no subcode for that.
                if when.cron is not None and "`back` needs the time" in str(refused):
                    raise NodeRefused(refused.status, OLD_NODE, _OLD.format("--cron")) from None
                raise
        ignored = [f"--{each}" for each in ("remind", "values") if query[each] is not None]
        if plan.check is None and ignored:
            reason = f"{_OLD.format(' and '.join(ignored))}. It has taken the report, and set a plain alarm"
            raise NodeRefused(400, OLD_NODE, reason, subcode=FAILURE_POSTED if failure else "")
        if when.cron is not None and when.tz is None:
            return _with_zone_warning(plan, str(query["tz"]), self._now_ms())
        return plan

    @contextmanager
    def saving(self, name: str, failure: str | None) -> Generator[None]:
        """If the block's alarm is refused, post `failure` without it, and add that to the error."""
        try:
            yield
        except (BadOption, NodeRefused) as error:
            if failure and _has_left_out_failure(error):
                with suppress(BadOption, NodeRefused, NodeUnreachable):  # the first error says more
                    self._post_failure(name, failure)
                    error.args = (f"{error}; {_POSTED}",)
                    if isinstance(error, NodeRefused):
                        error.subcode = FAILURE_POSTED
            raise

    def _post_failure(self, name: str, failure: str) -> None:
        try:
            self.report(name, failure.removeprefix(f"{name} failed: "))  # the node begins with these words
            return
        except NodeRefused as refused:
            if refused.code not in ("not-found", OLD_NODE):
                raise
            is_old = refused.code == OLD_NODE
        tags = {"tags": FAILED_TAG}
        if is_old:  # that node may have an alarm, which a value would cancel
            path = record_path(id_under(name, new_id(self._now_ms())))
            asked = self._send(
                "PUT", path, failure.encode(), content_type=TEXT, headers=attribute_headers(tags)
            )
        else:
            asked = self._series.ask_set(name, failure, tags, None, None, {})
        with asked as response:
            response.read()

    def report(self, name: str, failure: str | None) -> None:
        """Report a success or a failure to a check that exists.

        With `rid`, a failover posts the failure once. One slash would reach a check named `NAME/0`.
        """
        path = f"/v1/ping/{name_path(name)}//{'0' if failure is None else 'fail'}?rid={uuid4()}"
        with self._ask("PUT", path, "pings", (failure or "").encode(errors="replace")) as response:
            response.read()

    def pause(self, name: str, duration: str | float) -> PauseReceipt:
        path = with_query(f"/v1/pauses/{name_path(name)}", {"for": span_text(duration)})
        with self._ask("PUT", path, "pauses") as response:
            return response.decode(PauseReceipt)

    def resume(self, name: str) -> PauseReceipt:
        with self._ask("DELETE", f"/v1/pauses/{name_path(name)}", "pauses") as response:
            return response.decode(PauseReceipt)

    def pauses(self) -> Sequence[Pause]:
        with self._ask("GET", "/v1/pauses", "pauses") as response:
            return response.decode(_Pauses).pauses

    def ask_status(self) -> AbstractContextManager[NodeResponse]:
        return self._ask("GET", "/v1/status", "/v1/status")

    def status(self) -> Status:
        with self.ask_status() as response:
            return response.decode(Status)

    @contextmanager
    def _ask(
        self, method: str, path: str, feature: str, body: bytes | None = None
    ) -> Generator[NodeResponse]:
        try:
            with self._send(method, path, body, content_type=TEXT) as response:
                yield response
        except NodeRefused as refused:
            if is_from_old_node(refused):
                raise NodeRefused(refused.status, OLD_NODE, _OLD.format(feature)) from None
            raise


def _with_zone_warning(plan: Plan, zone: str, now_ms: int) -> Plan:
    from node.client.zone import zone_warning  # slow import

    warnings = [warning for warning in (zone_warning(zone, now_ms), plan.warning) if warning]
    return msgspec.structs.replace(plan, warning="; ".join(warnings))


def _has_left_out_failure(error: BadOption | NodeRefused) -> bool:
    """Whether the request itself was refused, and not its sender, and nothing was posted."""
    if isinstance(error, BadOption):
        return True
    return error.status < 500 and error.status not in (401, 403, 429) and error.subcode != FAILURE_POSTED


def _span(option: str, span: object) -> str:
    try:
        return span_text(str(span))
    except BadOption as error:
        raise BadOption(f"--{option}: {error}") from None
