"""The manual's ways back from a runaway client work as they are written.

The test restarts the node itself in place of `dayfly service restart`.
"""

import json
import re
import signal
import sqlite3
from contextlib import ExitStack, closing, contextmanager
from io import BytesIO

import pytest

from dayfly import Client, NodeRefused
from tests.dayfly.commands import COMMAND
from tests.docs.pages import Machine, examples
from tests.processes import ROOT, wait_until
from tests.programs import running

pytestmark = pytest.mark.heavy

PAGE = (ROOT / "docs/reference/full-stores.md").read_text()
RECORDS_MAX = 200


def block(language):
    (code,) = re.findall(rf"```{language}\n(.*?)```", PAGE, re.DOTALL)
    return code


class Server(Machine):
    """A machine whose node keeps its log, and can be stopped cleanly."""

    @property
    def settings(self):
        return self.home / ".config/dayfly/dayfly.toml"

    def start(self):
        command = (*COMMAND, "up", "--multicast", "off")
        self.program = self.node.enter_context(running(*command, port=self.port, **self.environment))

    def stop(self):
        self.program.process.send_signal(signal.SIGTERM)
        assert self.program.process.wait(60) == 0
        self.kill()

    def wait_ready(self):
        self.type("until dayfly health --ready; do sleep 0.1; done")

    def set_first(self, lines, without):
        kept = [line for line in self.settings.read_text().splitlines() if not line.startswith(without)]
        self.settings.write_text("\n".join([lines, *kept, ""]))


@contextmanager
def small_cluster(folder, *names, has_disks=True):
    servers = [Server(folder / name) for name in names]
    with ExitStack() as stack:
        for server in servers:
            stack.callback(server.kill)
            first = "dayfly init" if server is servers[0] else servers[0].type("dayfly invite").strip()
            server.type(f"{first} {server.options}")
            server.set_first(f"records_max = {RECORDS_MAX}", () if has_disks else ("data_dir", "down_after"))
            server.start()
            server.wait_ready()
        yield servers


def add_clients(servers):
    """Return the importer, and the token of a shop that may do everything and has posted once."""
    token = servers[0].type("dayfly token add shop --read '*' --post '*' --retract '*'").strip()
    importer = Client(servers[0].url, token=servers[0].type("dayfly token add importer --post junk/").strip())
    Client(servers[0].url, token=token).post("before", id="shop/before")
    return importer, token


def fill(servers, importer, token):
    with pytest.raises(NodeRefused, match="full"):  # noqa: PT012 - any post may be the first to be refused
        for _ in range(RECORDS_MAX + 1):
            importer.post("junk")
    for server in servers:
        wait_until(lambda s=server: len(ids(s, token)) == len(ids(servers[0], token)), "the flood has spread")


def ids(server, token, prefix=""):
    return [record.id for record in Client(server.url, token=token).list(prefix=prefix)]


@pytest.mark.parametrize("has_disks", [True, False], ids=["disks", "no disks"])
def test_higher_limits_end_a_flood_and_lose_nothing(tmp_path, has_disks):
    revoke, restart = (example.code for example in examples(PAGE))
    with small_cluster(tmp_path, "nas", "pi", "vps", has_disks=has_disks) as servers:
        nas = servers[0]
        importer, token = add_clients(servers)
        fill(servers, importer, token)
        shop = Client(*(server.url for server in reversed(servers)), token=token)
        with pytest.raises(NodeRefused, match="full"):
            shop.post("refused")
        assert "docs/reference/full-stores.md" in nas.type("dayfly status", code=1)

        wait_until(lambda: "the full store refused a client" in nas.program.log.read_text(), "it is logged")
        lines = [json.loads(line) for line in nas.program.log.read_text().splitlines() if "a client" in line]
        assert (lines[0]["address"], lines[0]["token"]) == ("127.0.0.1", "importer")

        expected = set(ids(nas, token))
        servers[1].type(revoke, code=0 if has_disks else 4)
        for server in servers:
            server.set_first(block("toml"), ("records_max", "bytes_max"))
            server.stop()
            if server is not nas:
                expected.add(shop.post("while a node is down", prefix="shop/").id)
            server.start()
            server.type(restart.replace("dayfly service restart", ""))
            expected.add(shop.post("after a restart", prefix="shop/").id)

        for server in servers:
            wait_until(lambda s=server: set(ids(s, token)) == expected, "each node has all records")
        assert any(server.home.rglob("journal.sqlite")) == has_disks
        wait_until(lambda: json.loads(nas.type("dayfly status || true"))["ok"], "the status is fine")
        with pytest.raises(NodeRefused, match="revoked"):
            importer.post("junk")


def test_the_last_resort_spares_what_keeps_old_records_away(tmp_path):
    with small_cluster(tmp_path, "nas", "pi") as servers:
        importer, token = add_clients(servers)
        shop = Client(servers[0].url, token=token)
        shop.post("a secret", id="junk/secret")
        shop.retract("junk/secret")
        shop.send(BytesIO(b"1"), id="junk/file")
        shop.post("junk", id="junk/titled", attributes={"title": "Backends: vnd.dayfly.file"})
        shop.set("junk/door", "open")
        with shop.ask("DELETE", "/junk/door"):
            pass
        fill(servers, importer, token)
        for server in servers:
            server.stop()
        for server in servers:
            (journal,) = server.home.rglob("journal.sqlite")
            with closing(sqlite3.connect(journal)) as database, database:
                database.execute(block("sql"))
            server.start()

        for server in servers:
            server.wait_ready()
            client = Client(server.url, token=token)
            spared = [(r.id == "junk/file", r.attributes.get("ends")) for r in client.list(prefix="junk/")]
            assert spared == [(True, None), (False, "delete")]
            assert ids(server, token, "shop/")[0] == "shop/before"
            with pytest.raises(NodeRefused, match="retracted"):
                client.post("a secret", id="junk/secret")
            client.post("there is room", prefix="shop/")
