"""`GET /v1/plots/NAME`: a series reduced to a few points, so that a page need not load its history."""

from typing import Final

import msgspec
import trio
from quart import Blueprint, Response

from api.access.grant import Need, current_grant, needs
from api.apps.series.values import FRESH, check_name
from api.http.reply import json_response
from api.openapi.declare import JSON, ResponseDoc, operation
from api.routes.records import ID
from node.apps.values.number import number_in
from node.node import Node

POINTS_MAX: Final = 120
VALUES_MAX: Final = 100_000  # more than a day of one value a second


class PointView(msgspec.Struct, frozen=True, order=True):
    """The lowest and the highest value in a span of time. `time_stamp` is that of the span's last value."""

    time_stamp: int
    low: float
    high: float


class PlotView(msgspec.Struct, frozen=True, omit_defaults=True):
    """The oldest point comes first. `unit` is that of the newest number, such as `%` in `79%`. Values that
    are not numbers, or have another unit, are left out."""

    points: list[PointView]
    unit: str = ""


_NAME = ID._replace(name="name", text="Name of the series, percent-encoded.")


def make_blueprint(node: Node) -> Blueprint:
    routes = Blueprint("plots", __name__)
    lock = trio.Lock()  # many open pages delay other tasks no more than one

    @routes.get("/v1/plots/<any_id:name>")
    @needs(Need.READ)
    @operation(
        ResponseDoc(200, "The points; none if the name has no numbers.", {JSON: PlotView}),
        problems=("bad-id",),
        parameters=(_NAME,),
    )
    async def get_plot(name: str) -> Response:
        """Get the numbers of a series as at most 120 points, as the dashboard plots them.

        It reads the newest 100,000 values."""
        check_name(name)
        current_grant().require_read(name)
        async with lock:
            return json_response(await _plot(node, name), FRESH)

    return routes


async def _plot(node: Node, name: str) -> PlotView:
    spans = Spans()
    unit: str | None = None
    for piece in node.series.history_slices(name, count_max=VALUES_MAX):
        for record in piece:
            number = number_in(record.raw)
            if number is None:
                continue
            value, its_unit = number
            if unit is None:
                unit = its_unit
            if its_unit == unit:
                spans.add(PointView(record.time_stamp, value, value))
        await trio.lowlevel.checkpoint()
    return PlotView(spans.points(), unit or "")


class Spans:
    """Keeps the extremes of equal spans of time, which a sample would miss. Too many spans are merged."""

    def __init__(self) -> None:
        self._span_ms = 1
        self._points: dict[int, PointView] = {}

    def add(self, point: PointView) -> None:
        self._merge(point)
        while len(self._points) > POINTS_MAX:
            points, self._points = self._points, {}
            self._span_ms *= 2
            for each in points.values():
                self._merge(each)

    def points(self) -> list[PointView]:
        return sorted(self._points.values())

    def _merge(self, point: PointView) -> None:
        key = point.time_stamp // self._span_ms
        old = self._points.get(key, point)
        self._points[key] = PointView(
            max(old.time_stamp, point.time_stamp), min(old.low, point.low), max(old.high, point.high)
        )
