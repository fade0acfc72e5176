"""Each answer to a post follows its sync, whether the journal pauses between commits or not."""

import http.client
import itertools
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest

from tests.mounts import loop_disk
from tests.processes import ANSWER_S_MAX, cluster

CUTS = 20 if os.environ.get("DAYFLY_TEST_LONG") else 2


def post_until_killed(node, prefix, writers, answers):
    """Post in loops, and kill the node the moment that so many answers have come. Return the answered ids."""
    answered, numbers = [], itertools.count(1)

    def write(writer):
        connection = http.client.HTTPConnection("127.0.0.1", node.port, timeout=ANSWER_S_MAX)
        with closing(connection), suppress(ConnectionError, http.client.HTTPException):
            for number in itertools.count():
                id = f"{prefix}-{writer}-{number}"
                connection.request("PUT", f"/v1/records/{id}", "text", {"content-type": "text/plain"})
                response = connection.getresponse()
                if next(numbers) == answers:
                    node.signal(signal.SIGKILL)
                assert response.status == 201
                answered.append(id)
                response.read()

    with ThreadPoolExecutor(writers) as pool:
        list(pool.map(write, range(writers)))
    node.kill()
    assert len(answered) >= answers
    return answered


@pytest.mark.heavy
@pytest.mark.parametrize("writers", [1, 4])
def test_a_power_cut_right_after_an_answer_loses_no_answered_post(tmp_path, writers):
    with loop_disk(tmp_path) as disk, cluster("--data-dir", str(disk.path / "data")) as c:
        node, answered = c.add(multicast=False).wait_ready(), set()
        for cut in range(CUTS):
            answered.update(post_until_killed(node, cut, writers, answers=30 + cut))
            disk.cut()
            assert answered <= {record["id"] for record in node.start().wait_ready().listing()}
