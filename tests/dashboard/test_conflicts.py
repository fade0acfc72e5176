"""Files of one name, dropped on the dashboards of two nodes that are apart."""

import pytest

from tests.dashboard.uploads import drop, says
from tests.processes import cluster, free_port, wait_until

pytestmark = pytest.mark.heavy


def test_the_later_file_is_the_newest_version_when_the_nodes_meet(open_tab):
    peers = [f"127.0.0.1:{free_port()}" for _ in "ab"]
    with cluster() as c:
        for peer, size in zip(peers, (100, 200), strict=True):
            tab = open_tab(c.add("--peer", peer, multicast=False).wait_ready())
            drop(tab, "plan.bin", size)
            says(tab, "on 1/1")
            tab.close()
        third = c.add("--join", peers[0], "--join", peers[1], multicast=False).wait_ready()
        for path, size in (("plan.bin", 200), ("plan.bin?exact=1", 100)):
            expected = bytes(range(size))
            wait_until(lambda p=path, e=expected: third.ask("GET", f"/v1/files/{p}").body == e, path)
