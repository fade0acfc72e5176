"""`GET /v1/plots/NAME`: a series reduced to a few points, so that a page need not load its history."""

from typing import Final

import msgspec
import trio
from quart import Blueprint, Response, request

from api.access.grant import Need, current_grant, needs
from api.apps.series.values import FRESH, check_name
from api.errors import Problem
from api.http.params import Query, parse_limit
from api.http.reply import json_response
from api.openapi.declare import JSON, Parameter, ResponseDoc, operation
from api.routes.catching_up import PARTIAL, require_complete
from api.routes.records import ID
from node.node import Node

POINTS_DEFAULT: Final = 120
POINTS_MAX: Final = 1000
VALUES_MAX: Final = 100_000  # more than a day of one value a second


class PointView(msgspec.Struct, order=True, omit_defaults=True):
    """The lowest and the highest value in a span of time. `time_stamp` is that of the span's last value.

    With the parameter `points`, `first_at`, `low_at` and `high_at` are the time stamps of its first, lowest
    and highest value. Of equal values, the earliest counts."""

    time_stamp: int
    low: float
    high: float
    first_at: int = 0
    low_at: int = 0
    high_at: int = 0


class PlotView(msgspec.Struct, frozen=True, omit_defaults=True):
    """The oldest point comes first. `unit` is that of the newest number, such as `%` in `79%`. Values that
    are not numbers, or have another unit, are left out.

    With the parameter `points`, `left_out` is the number of those values, without a check's alarms and
    recoveries. `more` is true if the series also has older values than the 100,000 that were read."""

    points: list[PointView]
    unit: str = ""
    left_out: int = 0
    more: bool = False


_NAME = ID._replace(name="name", text="Name of the series, percent-encoded.")
_POINTS = Parameter(
    "points",
    "query",
    f"Maximum number of points, by default {POINTS_DEFAULT}. With it, points have the times of their values, "
    "and the response says what is left out.",
    {"type": "integer", "minimum": 1, "maximum": POINTS_MAX},
)


def make_blueprint(node: Node) -> Blueprint:
    routes = Blueprint("plots", __name__)
    lock = trio.Lock()  # many open pages delay other tasks no more than one

    @routes.get("/v1/plots/<any_id:name>")
    @needs(Need.READ)
    @operation(
        ResponseDoc(200, "The points; none if the name has no numbers.", {JSON: PlotView}),
        problems=("bad-id", "catching-up"),
        parameters=(_NAME, _POINTS, PARTIAL),
    )
    async def get_plot(name: str) -> Response:
        """Get the numbers of a series as a few points, as the dashboard plots them.

        It reads the newest 100,000 values."""
        check_name(name)
        current_grant().require_read(name)
        asked = Query(request.query_string).get("points")
        points_max = _parse_points(asked)
        await require_complete(node)
        async with lock:
            plot = await _plot(node, name, points_max)
        if asked is None:
            plot = PlotView([PointView(p.time_stamp, p.low, p.high) for p in plot.points], plot.unit)
        return json_response(plot, FRESH)

    return routes


def _parse_points(text: str | None) -> int:
    try:
        return parse_limit(text, POINTS_DEFAULT, POINTS_MAX)
    except Problem:
        raise Problem("bad-request", f"points={text!r:.40} is not a number from 1 to {POINTS_MAX}") from None


async def _plot(node: Node, name: str, points_max: int) -> PlotView:
    spans = Spans(points_max)
    unit: str | None = None
    count = left_out = 0
    # One value beyond the limit shows whether there are more.
    for piece in node.series.reading_slices(name, VALUES_MAX + 1):
        for time_ms, value, its_unit, is_notice in piece:
            count += 1
            if count > VALUES_MAX:
                continue
            if unit is None:
                unit = its_unit
            if its_unit is not None and its_unit == unit:
                spans.add(time_ms, value)
            elif not is_notice:
                left_out += 1
        await trio.lowlevel.checkpoint()
    return PlotView(spans.points(), unit or "", left_out, more=count > VALUES_MAX)


class Spans:
    """Keeps the extremes of equal spans of time, which a sample would miss. Too many spans are merged."""

    def __init__(self, points_max: int) -> None:
        self._points_max = points_max
        self._span_ms = 1
        self._points: dict[int, PointView] = {}

    def add(self, time_ms: int, value: float) -> None:
        span = self._points.get(time_ms // self._span_ms)
        if span is not None and time_ms < span.first_at and span.low < value < span.high:  # most values
            span.first_at = time_ms
            return
        self._merge(PointView(time_ms, value, value, time_ms, time_ms, time_ms))
        while len(self._points) > self._points_max:
            points, self._points = self._points, {}
            self._span_ms *= 2
            for each in points.values():
                self._merge(each)

    def points(self) -> list[PointView]:
        return sorted(self._points.values())

    def _merge(self, point: PointView) -> None:
        key = point.time_stamp // self._span_ms
        span = self._points.setdefault(key, point)
        # This can run for each value, and a call of `max` or `min` would take several times as long.
        if point.time_stamp > span.time_stamp:
            span.time_stamp = point.time_stamp
        if point.first_at < span.first_at:
            span.first_at = point.first_at
        if point.low <= span.low and (point.low < span.low or point.low_at <= span.low_at):
            span.low, span.low_at = point.low, point.low_at
        if point.high >= span.high and (point.high > span.high or point.high_at <= span.high_at):
            span.high, span.high_at = point.high, point.high_at
