"""A full node beside nodes that know neither `Full` nor the list of troubles."""

import pytest

from cluster.keys.cluster_key import ClusterKey
from storage.data_dir import replace_file
from tests.processes import ROOT, cluster, wait_until
from tests.releases.wheels import unpack

pytestmark = pytest.mark.heavy


def test_an_older_node_counts_reports_without_a_record_and_sees_no_failing_disk(tmp_path):
    replace_file(tmp_path / "key", ClusterKey(b"k" * 32).line.encode())
    with cluster("--key-file", str(tmp_path / "key")) as nodes:
        nodes.code = unpack(tmp_path / "code", "0.5.0.dev0")
        old = nodes.add("--name", "nas", "--data-dir", str(tmp_path / "nas"))
        nodes.code = ROOT
        new = nodes.add("--name", "pi", "--data-dir", str(tmp_path / "pi"), "--records-max", "50")
        nodes.wait_linked()
        assert old.ask("PUT", "/v1/series/jobs/a?in=1h&back=back&wait=all", "late").status == 201
        old.post_batch(["a line"] * 100, "logs/")
        wait_until(lambda: new.get("/v1/status")["summary"] == "pi refuses posts", "the pi is full")
        for suffix, summary in (("/fail", "1 failed"), ("", "All fine: 1 check, 2 machines")):
            assert new.ask("POST", f"/v1/ping/jobs/a{suffix}").status == 200
            wait_until(lambda s=summary: old.get("/v1/status")["summary"] == s, summary)
        assert len(old.get("/v1/checks/jobs/a")["runs"]) == 3
