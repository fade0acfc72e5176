"""Several prefixes, and names, on nodes that read only the first prefix of a request."""

import json
import signal
import subprocess
import sys

import pytest

from cluster.keys.cluster_key import ClusterKey
from cluster.tokens.entry import key_of
from dayfly import Client, NodeRefused
from tests.dayfly.commands import COMMAND, ENVIRONMENT, dayfly
from tests.processes import cluster, wait_until
from tests.programs import running
from tests.releases.wheels import unpack

pytestmark = pytest.mark.heavy


@pytest.mark.parametrize(
    "release", ["0.1.0", "0.2.0", "0.7.0", "0.9.0", "0.10.0", "0.11.0", "0.12.0", "0.13.0", "0.14.0", None]
)
def test_an_earlier_node_serves_several_prefixes_and_a_name(release, tmp_path):
    with cluster() as c:
        c.code = unpack(tmp_path, release)
        node = c.add(multicast=False).wait_ready()
        client = Client(node.url)
        with client.watch(prefix=["a/", "b/"], names="c/7") as watch:
            for id in ("a/1", "b/1", "a/2"):
                client.post("x", id=id)
            node.post_batch(["other"] * 1500, "c/")
            client.post("x", id="b/2")
            assert [watch.next(30).id for _ in range(5)] == ["a/1", "b/1", "a/2", "c/7", "b/2"]
        assert [record.id for record in client.list(prefix=["a/", "b/"])] == ["a/1", "b/1", "a/2", "b/2"]
        if release != "0.1.0":  # It cannot list backwards.
            assert [record.id for record in client.list(prefix=["a/", "b/"], last=3)] == ["b/1", "a/2", "b/2"]
            done = dayfly("list", "--node", node.url, "--prefix", "a/", "--prefix", "b/", "--last", "3")
            assert [line["id"] for line in done.lines] == ["b/1", "a/2", "b/2"]


def test_pages_of_an_earlier_node_name_only_the_selected_retractions(tmp_path):
    with cluster() as c:
        c.code = unpack(tmp_path, "0.7.0")
        client = Client(c.add(multicast=False).wait_ready().url)
        client.post_many(["x", "x"], ids=["a/1", "c/1"])
        (before,) = client.pages()
        client.retract("a/1")
        client.retract("c/1")
        pages = client.pages(since=before.next, prefix=["a/", "b/"])
        assert [id for page in pages for id in page.retracted] == ["a/1"]


def test_a_command_runs_once_for_each_selected_record_through_failures(tmp_path):
    key, tokens, log = tmp_path / "key", tmp_path / "tokens", tmp_path / "log"
    for file in (key, tokens, log):
        file.touch(0o600)
    key.write_text(ClusterKey(b"k" * 32).line)
    tokens.write_text(
        f"v1 reader sha256:{key_of('reader').hex()} read=alerts/ read=deploys/ read=home/ read=logs/\n"
        f"v1 writer sha256:{key_of('writer').hex()} post=*\n"
    )
    with cluster("--key-file", str(key), "--private", "--tokens-file", str(tokens)) as c:
        first, second = c.add(), c.add()
        c.code = unpack(tmp_path / "old", "0.7.0")
        old = c.add()
        for node in c.nodes:
            node.wait_ready()
        writer = Client(old.url, token="writer")
        wait_until(lambda: writer.post("x", wait="all").reach.ok == 3, "the nodes are linked")
        wanted = []

        def post():
            for _ in range(2):
                texts = [str(len(wanted) + number) for number in range(3)]
                wanted.extend(texts)
                writer.post(texts[0], prefix="alerts/")
                writer.post(texts[1], prefix="deploys/")
                writer.set("home/temp", texts[2])
                writer.post("other", prefix="logs/")
                writer.post("other", prefix="secret/")
                writer.set("home/temperature", "other")

        def wait_for_all():
            wait_until(lambda: set(log.read_text().split()) >= set(wanted), "the command has run for each")

        watch = [*COMMAND, "watch", "--node", ",".join(node.url for node in c.nodes), "--token", "reader"]
        watch += ["--prefix", "alerts/", "--prefix", "deploys/", "--name", "home/temp", "--since", "all"]
        watch += ["--state", tmp_path / "state", "--", "sh", "-c", f'echo "$(cat)" >> {log}']
        with running(*watch) as program:
            post()
            wait_for_all()
            first.kill()
            post()
            wait_for_all()
            program.process.send_signal(signal.SIGTERM)
            assert program.process.wait(60) == 0
        post()
        with running(*watch):
            post()
            wait_for_all()
            second.kill()
            post()
            wait_for_all()
        assert sorted(log.read_text().split()) == sorted(wanted)

        # The earlier node is asked for everything, so it cannot refuse a prefix itself.
        with pytest.raises(NodeRefused, match="may not read 'secret/'"):
            Client(old.url, token="reader").watch(prefix=["alerts/", "secret/"]).next(30)


def test_a_state_file_with_one_prefix_continues_with_more_prefixes(tmp_path):
    state, out = tmp_path / "state", tmp_path / "out"

    def seen():
        return json.loads(state.read_text())["seen"]

    with cluster() as c:
        new = c.add()
        c.code = unpack(tmp_path / "old", "0.7.0")
        old = c.add()
        c.wait_linked()
        old.post("1", "a/1")
        options = ["--state", str(state), "--since", "all", "--prefix", "a/"]
        command = [sys.executable, "-m", "dayfly", "watch", "--node", old.url, *options]
        environment = ENVIRONMENT | {"PYTHONPATH": str(c.code)}
        with (
            out.open("w") as file,
            subprocess.Popen(command, cwd=c.code, env=environment, stdout=file) as watch,
        ):
            try:
                wait_until(out.read_text, "the earlier watch prints the record")
                wait_until(seen, "it has saved its state")
            finally:
                watch.terminate()
        for node, id, more in (
            (new, "a/2", []),
            (new, "b/1", ["--prefix", "b/"]),
            (old, "a/3", ["--name", "c"]),
        ):
            node.post("x", id)
            before = seen()
            with running(*COMMAND, "watch", "--node", node.url, *options, *more) as program:
                program.wait_for(id)
                assert [json.loads(line)["id"] for line in program.log.read_text().splitlines()] == [id]
                wait_until(lambda before=before: seen() != before, "it has saved the record")
