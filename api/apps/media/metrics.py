"""The metrics of videos."""

from collections.abc import Iterator

from prometheus_client.core import Metric

from api.routes.metric_families import histogram, metric
from node.node import Node
from node.schema.media import JOB_STATES


def video_metrics(node: Node) -> Iterator[Metric]:
    view = node.videos.view()
    worker = node.videos.worker
    states = {state: view.states.get(state, 0) for state in JOB_STATES}
    yield metric("dayfly_jobs", "Videos of the cluster, by the state of their job.", states, "state")
    yield metric("dayfly_encoders_busy", "Videos that this node encodes now.", view.encoding)
    yield metric("dayfly_encoder_trouble", "1 while this node takes no jobs.", bool(view.trouble))
    yield metric("dayfly_encoded_video_seconds_total", "Video that this node has made.", worker.video_s_total)
    yield histogram("dayfly_encode_seconds", "Time that this node took for one video.", worker.took)
