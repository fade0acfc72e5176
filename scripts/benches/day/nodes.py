"""Start the nodes of the bench `day`, and read their whole listings."""

import http.client
import tempfile
from collections.abc import Generator
from contextlib import closing, contextmanager

from scripts.benches.day.records import RAISED_LIMITS
from scripts.benches.nodes import release_cluster
from tests.processes import ANSWER_S_MAX, Cluster

LISTINGS = {"list_all": ("POST", "/listAllRecentData"), "ndjson": ("GET", "/v1/records")}

_ID = b'"id":"logs'


@contextmanager
def day_cluster(release: str = "") -> Generator[tuple[Cluster, str]]:
    """Yield an empty cluster with raised limits, and a folder for its data directories."""
    with (
        tempfile.TemporaryDirectory(prefix="dayfly-bench-") as folder,
        release_cluster(release, *RAISED_LIMITS) as made,
    ):
        yield made, folder


def read_listing(port: int, listing: str, records: int) -> None:
    """Read one of `LISTINGS` to its end, and check that it has this number of the bench's records."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=ANSWER_S_MAX)) as connection:
        headers = {"accept": "application/x-ndjson"} if listing == "ndjson" else {}
        connection.request(*LISTINGS[listing], headers=headers)
        check_listing(connection.getresponse(), records)


def check_listing(response: http.client.HTTPResponse, records: int) -> None:
    listed, data = 0, b""
    while more := response.read(2**20):
        data = data[1 - len(_ID) :] + more  # An id can begin in the previous block.
        listed += data.count(_ID)
    if listed != records:
        raise AssertionError(f"the listing has status {response.status}, and {listed} of {records} records")
