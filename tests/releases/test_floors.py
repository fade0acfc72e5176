"""Floors beside 0.15.0, the last release that knows none."""

import time

import pytest

from tests.processes import ROOT, cluster, wait_until
from tests.releases.wheels import unpack

pytestmark = pytest.mark.heavy


def texts(node):
    return sorted(record["raw"] for record in node.listing())


def test_an_old_node_passes_floors_on_and_opens_a_data_directory_that_has_some(tmp_path):
    release = unpack(tmp_path, "0.15.0")
    with cluster() as c:
        c.code = release
        old = c.add("--data-dir", str(tmp_path / "old")).wait_ready()
        unseen = old.ask("PUT", "/v1/series/w/k", "unseen").json()
        old.kill()
        c.code = ROOT
        new = c.add("--data-dir", str(tmp_path / "new")).wait_ready()
        assert new.ask("DELETE", "/v1/series/w/k").status == 200
        new.ask("PUT", "/v1/series/w/road", "closed")
        short = new.ask("PUT", "/v1/series/w/road?ttl=10s", "open").json()
        new.kill()

        # Both run 0.15.0, so the older value is back.
        new.code = release
        old.start(), new.start()
        c.wait_linked()
        wait_until(lambda: "unseen" in texts(new) and "closed" in texts(old), "they have exchanged records")
        new.kill()
        c.nodes.remove(new)

        # One updated node, which gets the floors only from an old one, cleans the cluster.
        wait_until(lambda: time.time() * 1000 > short["expires_at"], "the successor has expired")
        late = c.add()
        c.wait_linked()
        wait_until(lambda: texts(old) == texts(late) == ["closed"], "the older value is erased")
        assert old.ask("GET", f"/v1/records/{unseen['id']}").status == 410
        assert [late.ask("GET", f"/v1/series/w/{name}").status for name in ("k", "road")] == [404, 404]
