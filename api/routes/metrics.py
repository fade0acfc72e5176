"""`/metrics`, for Prometheus."""

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final

from quart import Blueprint, Response

from api.access.grant import Need, needs
from api.feeds.hub import Feeds
from api.openapi.declare import PLAIN, TEXT, ResponseDoc, operation
from api.statistics import ServerStatistics

if TYPE_CHECKING:
    from prometheus_client.core import Metric

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"


def make_blueprint(
    feeds: Feeds, statistics: ServerStatistics, of_applications: Callable[[], Iterable[Metric]]
) -> Blueprint:
    routes = Blueprint("metrics", __name__)

    @routes.get("/metrics")
    @needs(Need.READ_EVERYTHING)
    @operation(ResponseDoc(200, "The metrics, in the text format of Prometheus.", {PLAIN: TEXT}))
    async def show_metrics() -> Response:
        """Get counters and other numbers about the node, in the format of Prometheus."""
        from api.routes.metric_families import exposition  # 0.7 MB, and most nodes are never scraped

        headers = {"content-type": CONTENT_TYPE, "cache-control": "no-store"}
        return Response(exposition(feeds, statistics, of_applications()), 200, headers)

    return routes
