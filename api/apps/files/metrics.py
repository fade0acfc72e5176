"""The metrics of files."""

from collections.abc import Iterator

from prometheus_client.core import Metric

from api.routes.metric_families import metric
from node.node import Node

FILE_STATES = ("complete", "fetching", "waiting", "on-demand", "no-room")


def file_metrics(node: Node) -> Iterator[Metric]:
    files = node.files.view()
    totals = files.totals
    states = {state: files.states.get(state, 0) for state in FILE_STATES}
    moved = {"in": totals["bytes_in"], "out": totals["bytes_out"]}
    bad = {
        "disk": totals["damaged_chunks"],
        "peer": totals["wrong_chunks"],
        "line": totals["failed_requests"],
    }
    yield metric("dayfly_files", "Files, by what this node does with them.", states, "state")
    yield metric("dayfly_files_no_source", "Files with chunks that no linked node holds.", files.no_source)
    yield metric("dayfly_files_bytes", "Size of all files that have room on this node.", files.bytes)
    yield metric("dayfly_files_bytes_max", "How large all files together may be.", files.bytes_max)
    yield metric("dayfly_chunk_bytes_total", "Bytes of files exchanged with peers.", moved, "dir")
    yield metric("dayfly_chunk_errors_total", "Chunks that had to be fetched again.", bad, "cause")
