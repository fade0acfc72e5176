"""How real nodes save the registry, and what they do when its files are damaged."""

import json
import resource
import shutil
from contextlib import suppress
from random import Random

import pytest

from cluster.keys.cluster_key import ClusterKey
from dayfly import Client
from node.apps.alerts.spare_file import decode
from node.data.registry_format import decode_log, decode_snapshot
from storage.data_dir import replace_file
from tests.dayfly.cli.receivers import receiver  # noqa: F401 - a fixture
from tests.dayfly.commands import dayfly
from tests.mounts import mounted
from tests.processes import ROOT, cluster, wait_until
from tests.releases.wheels import unpack

pytestmark = pytest.mark.heavy

NEVER_S = 3_600.0


@pytest.fixture
def nodes(tmp_path):
    replace_file(tmp_path / "cluster.key", ClusterKey(b"k" * 32).line.encode())
    with cluster("--key-file", str(tmp_path / "cluster.key")) as made:
        made.constants["cluster.registry.service.ERASE_S"] = 0.2
        # A busy disk can take longer than a stopping node waits for its last write.
        made.constants["cluster.tables.service.LAST_SAVE_S"] = 30.0
        made.constants["dayfly.running.serve.NODE_STOP_S"] = 30.0
        yield made


def add(nodes, name, folder):
    return nodes.add("--name", name, "--data-dir", str(folder / name))


def stop(node):
    node.process.terminate()
    assert node.process.wait(60) == 0


def define(node, name, query="in=1h"):
    assert node.ask("PUT", f"/v1/series/{name}?{query}&back=back", f"secret of {name}").status == 201


def schedules(node):
    return {check.name: check.schedule for check in Client(node.url).status().checks}


def saved_values(folder):
    # The log comes first, because a running node moves entries from there to the snapshot.
    log = decode_log((folder / "registry-log.jsonl").read_bytes(), [])
    snapshot = decode_snapshot((folder / "registry.jsonl").read_bytes(), [])
    return b"".join(entry.value for entry in (*snapshot.entries, *log.entries))


def spoil(path, key):
    """Change one byte in the line of this key."""
    data = path.read_bytes()
    assert f'["{key}"'.encode() in data
    path.write_bytes(data.replace(f'["{key}"'.encode(), f'["{key}!'.encode()))


def test_a_change_is_appended_and_a_removed_text_leaves_the_disk(nodes, tmp_path):
    node = add(nodes, "pi", tmp_path).wait_ready()
    define(node, "jobs/a")
    define(node, "jobs/b")
    assert node.ask("GET", "/v1/ping/jobs/a").status == 200
    define(node, "jobs/c")
    log = (tmp_path / "pi/registry-log.jsonl").read_bytes()
    assert b"check/jobs/b" in log
    assert log.count(b"report/jobs/b") == 1, "without its first report, a definition would look late"
    assert log.count(b"report/jobs/a") <= 1, "later reports are lazy"
    node.kill()
    node.start().wait_ready()
    assert b"secret of jobs/b" in saved_values(tmp_path / "pi")
    assert node.ask("DELETE", "/v1/series/jobs/b").status == 200
    wait_until(lambda: b"secret of jobs/b" not in saved_values(tmp_path / "pi"), "the text is gone", 25)
    assert list(schedules(node)) == ["jobs/a", "jobs/c"]


def test_damage_costs_one_entry_and_is_reported_until_a_peer_has_sent_it(nodes, tmp_path):
    nodes.constants["cluster.tables.service.CONFIRM_S"] = 30.0
    pi, nas = (add(nodes, name, tmp_path) for name in ("pi", "nas"))
    nodes.wait_linked()
    define(pi, "jobs/nightly", "cron=30+2+*+*+1-5&tz=Europe/Berlin")
    define(pi, "jobs/other")
    assert pi.ask("PUT", "/v1/pauses/jobs/other?for=1h").json()["unconfirmed"] == []
    before = schedules(pi)
    stop(nas)
    stop(pi)
    spoil(tmp_path / "pi/registry.jsonl", "check/jobs/nightly")
    pi.start().wait_ready()
    assert pi.ask("GET", "/v1/ping/jobs/nightly").status == 200
    assert [pause.name for pause in Client(pi.url).pauses()] == ["jobs/other"]
    empty = nodes.add("--name", "empty").wait_ready()
    wait_until(lambda: len(schedules(empty)) == 2, "a node that knew nothing has linked")
    assert Client(pi.url).status().summary == "pi has a damaged registry"
    nas.start().wait_ready()
    wait_until(lambda: Client(pi.url).status().ok, "the peer has filled the gap")
    assert schedules(pi) == before
    assert schedules(nas) == before
    wait_until(lambda: not (tmp_path / "pi/registry-loss.json").exists(), "a restart would be fine too")


def test_only_a_peer_that_has_the_lost_changes_repairs_a_damaged_log(nodes, tmp_path):
    nodes.constants["cluster.registry.service.ERASE_S"] = NEVER_S
    pi, nas, laptop = (add(nodes, name, tmp_path) for name in ("pi", "nas", "laptop"))
    nodes.wait_linked()
    stop(laptop)
    assert pi.ask("PUT", "/v1/pauses/jobs/?for=1h").status == 200
    wait_until(lambda: bool(Client(nas.url).pauses()), "the nas has the pause")
    pi.kill()
    stop(nas)
    spoil(tmp_path / "pi/registry-log.jsonl", "pause/jobs/")
    pi.start().wait_ready()
    laptop.start().wait_ready()
    assert laptop.ask("PUT", "/v1/pauses/news/?for=1h").status == 200
    wait_until(lambda: bool(Client(pi.url).pauses()), "the laptop has sent all that it has")
    assert "pi has a damaged registry" in Client(pi.url).status().summary
    nas.start().wait_ready()
    wait_until(lambda: "damaged" not in Client(pi.url).status().summary, "the nas has filled the gap")
    assert [pause.name for pause in Client(pi.url).pauses()] == ["jobs/", "news/"]


def test_a_node_starts_from_files_that_are_cut_or_changed_anywhere(nodes, tmp_path):
    """`test_registry_damage.py` tries every byte, without a node."""
    nodes.constants["cluster.registry.service.ERASE_S"] = NEVER_S
    node = add(nodes, "pi", tmp_path).wait_ready()
    names = {"registry.jsonl": ["a/", "b/", "c/"], "registry-log.jsonl": ["d/", "e/", "f/"]}
    for name in names["registry.jsonl"]:
        assert node.ask("PUT", f"/v1/pauses/{name}?for=1h").status == 200
    stop(node)
    node.start().wait_ready()
    for name in names["registry-log.jsonl"]:
        assert node.ask("PUT", f"/v1/pauses/{name}?for=1h").status == 200
    node.kill()
    folder = tmp_path / "pi"
    whole = shutil.copytree(folder, tmp_path / "whole")
    rng = Random(1)
    for file in names:
        data = (whole / file).read_bytes()
        cut, changed = rng.sample(range(len(data)), 2)
        flipped = data[:changed] + bytes([data[changed] ^ 1]) + data[changed + 1 :]
        for damaged in (data[:cut], flipped):
            shutil.rmtree(folder)
            shutil.copytree(whole, folder)
            (folder / file).write_bytes(damaged)
            files = b"".join((folder / name).read_bytes() for name in names)
            lines = b"".join((whole / name).read_bytes() for name in names).splitlines()
            kept = {json.loads(line)[0] for line in lines if line.startswith(b'["pause/') and line in files}
            node.start().wait_ready()
            assert {f"pause/{pause.name}" for pause in Client(node.url).pauses()} == kept, damaged
            assert Client(node.url).status().summary == "pi has a damaged registry", damaged
            node.kill()


def test_a_lone_node_reports_damage_until_the_user_dismisses_it(nodes, tmp_path):
    node = add(nodes, "pi", tmp_path).wait_ready()
    define(node, "jobs/a")
    define(node, "jobs/b")
    node.kill()
    spoil(tmp_path / "pi/registry-log.jsonl", "check/jobs/b")
    node.start().wait_ready()
    status = dayfly("status", "--node", node.url)
    assert status.code == 1
    assert "dayfly doctor --dismiss-damage" in json.loads(status.out)["warnings"][0]["fix"]

    def doctor(*options):
        found = dayfly("doctor", "--node", node.url, "--no-multicast", *options).lines
        return [each["level"] for each in found if each["check"] == "registry"]

    assert doctor() == ["bad"]
    assert doctor("--dismiss-damage") == []
    node.kill()
    node.start().wait_ready()
    assert dayfly("status", "--node", node.url).code == 0


@pytest.mark.alarm(rings="disk", ends="disk")
def test_the_other_machines_tell_of_a_disk_that_cannot_be_written(nodes, tmp_path):
    nodes.constants["node.core.SWEEP_S_MAX"] = 0.1
    pi, nas = (add(nodes, name, tmp_path) for name in ("pi", "nas"))
    nodes.wait_linked()
    define(nas, "jobs/gone")
    resource.prlimit(nas.pid, resource.RLIMIT_FSIZE, (0, resource.RLIM_INFINITY))
    assert nas.ask("PUT", "/v1/records/a", "text").status == 507
    wait_until(lambda: Client(pi.url).status().summary == "nas cannot write to disk", "the pi tells", 15)
    assert nas.ask("DELETE", "/v1/series/jobs/gone").status == 507
    assert list(schedules(nas)) == ["jobs/gone"]
    resource.prlimit(nas.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
    wait_until(lambda: Client(pi.url).status().ok, "the disk works again")


@pytest.mark.alarm(rings="disk", ends="disk")
def test_a_registry_that_cannot_be_saved_is_not_fine(nodes, tmp_path):
    nodes.constants["node.core.SWEEP_S_MAX"] = 0.1
    nodes.constants["cluster.tables.service.SAVE_AGAIN_S"] = 0.1
    pi, nas = (add(nodes, name, tmp_path) for name in ("pi", "nas"))
    nodes.wait_linked()
    define(pi, "jobs/gone")

    def block_snapshots():
        # The journal still works, as on a disk that has no room for a second snapshot.
        with suppress(FileExistsError):  # The node is writing one.
            (tmp_path / "nas/registry.jsonl.partial").mkdir()
        return (tmp_path / "nas/registry.jsonl.partial").is_dir()

    wait_until(block_snapshots, "the nas can write no snapshot")
    assert pi.ask("DELETE", "/v1/series/jobs/gone").status == 200
    for node in (nas, pi):
        client = Client(node.url)
        wait_until(lambda c=client: c.status().summary == "nas cannot write to disk", "the node tells", 30)
    (tmp_path / "nas/registry.jsonl.partial").rmdir()
    wait_until(lambda: Client(pi.url).status().ok and Client(nas.url).status().ok, "the disk works again")


def test_a_node_with_a_full_disk_repeats_no_alarm_after_a_restart(nodes, receiver, tmp_path):  # noqa: F811
    nodes.constants["node.apps.alerts.notify.open_alerts.GRACE_S"] = 0.0
    (tmp_path / "disk").mkdir()
    spare = tmp_path / "disk/pi/spare.txt"

    def wait_until_all_is_sent():
        wait_until(lambda: any("secret" in record["raw"] for record in node.listing()), "the alarm is stored")
        # The answer to a test shows that the sender has caught up.
        assert dayfly("notify", "test", "phone", "--node", node.url).code == 0
        wait_until(lambda: Client(node.url).status().destinations[0].waiting == 0, "nothing waits")

    def is_noted_as_sent():
        # While the request is open, the entry says `maybe`, and a restart rightly sends the alarm again.
        with suppress(ValueError):  # The node is writing the file.
            return b'{"state":"late"}' in {entry.value for entry in decode(spare.read_bytes()).entries}
        return False

    with mounted(tmp_path / "disk", "size=8m") as disk:
        node = add(nodes, "pi", disk).wait_ready()
        assert dayfly("notify", "add", "phone", f"{receiver.origin}/hook", "--node", node.url).code == 0
        wait_until(spare.exists, "the node has reserved room")
        define(node, "jobs/late", "in=10s")
        stop(node)
        with pytest.raises(OSError, match="No space"):
            (disk / "filler").write_bytes(bytes(9 << 20))
        for _ in range(2):
            node.start().wait_ready()
            wait_until_all_is_sent()
            assert "pi refuses posts" in Client(node.url).status().summary
            assert sum("secret of jobs/late" in body for _, body in receiver.requests) == 1
            wait_until(is_noted_as_sent, "the spare file says that the alarm was sent")
            node.kill()


def test_a_data_directory_goes_forward_back_and_forward_again(nodes, tmp_path):
    nodes.code = old = unpack(tmp_path / "code", "0.4.0.dev0")
    node = add(nodes, "pi", tmp_path).wait_ready()
    define(node, "jobs/0")
    define(node, "gone/0")
    for step, code in enumerate((ROOT, old, ROOT), 1):
        stop(node)
        node.code = code
        node.start().wait_ready()
        assert list(schedules(node)) == [f"gone/{step - 1}", *(f"jobs/{n}" for n in range(step))]
        assert len(Client(node.url).pauses()) == step - 1
        assert Client(node.url).status().ok
        define(node, f"jobs/{step}", "cron=@daily")
        define(node, f"gone/{step}")
        assert node.ask("DELETE", f"/v1/series/gone/{step - 1}").status == 200
        assert node.ask("PUT", f"/v1/pauses/paused/{step}/?for=1h").status == 200
    assert schedules(node)["jobs/1"] == schedules(node)["jobs/3"]
    assert schedules(node)["jobs/2"] == schedules(node)["jobs/3"]
    assert not list((tmp_path / "pi").glob("*unreadable*"))
