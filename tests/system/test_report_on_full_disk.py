"""A backup fills the disk of its own node, and fails."""

from cluster.keys.cluster_key import ClusterKey
from dayfly import Client
from storage.data_dir import replace_file
from tests.dayfly.cli.receivers import receiver as receiver
from tests.dayfly.commands import dayfly
from tests.processes import cluster, wait_until
from tests.storage.journal.disk import fill
from tests.system.durable import small_disk as small_disk


def test_a_failure_on_a_full_disk_reaches_the_destination_once(small_disk, receiver, tmp_path):
    def run(nodes, script):
        urls = ",".join(node.url for node in nodes)
        return dayfly("expect", "jobs/backup", "--within", "26h", "--", "sh", "-c", script, DAYFLY_NODE=urls)

    def count(text):
        return sum(text in body for _, body in receiver.requests)

    replace_file(tmp_path / "cluster.key", ClusterKey(b"k" * 32).line.encode())
    with cluster("--key-file", str(tmp_path / "cluster.key")) as made:
        made.constants["api.apps.series.planning.PLAN_COPY_S"] = 20.0
        box = made.add("--data-dir", str(small_disk / "data")).wait_ready()
        peer = made.add().wait_ready()
        made.wait_linked()
        assert dayfly("notify", "add", "phone", f"{receiver.origin}/hook", "--node", box.url).code == 0
        assert run([box], "true").code == 0
        fill(small_disk / "ballast")
        assert box.ask("POST", "/v1/records", "The node notices the full disk.").status == 507

        failed = run([box], "echo no room for the dump; exit 7")
        assert failed.code == 7
        assert "the report counts" in failed.err
        assert "trying again" not in failed.err
        wait_until(lambda: count("no room for the dump"), "the failure has arrived")

        assert run([box, peer], "true").code == 0
        wait_until(lambda: count("reports again"), "the recovery has arrived")
        assert (count("no room for the dump"), count("reports again")) == (1, 1)
        assert [check.state for check in Client(peer.url).status().checks] == ["up"]
        assert len(peer.get("/v1/checks/jobs/backup")["runs"]) == 3
