"""A node that knows of newer records says so, or waits for them."""

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from io import BytesIO

import pytest

from dayfly import Client, NodeRefused
from tests.dayfly.commands import dayfly
from tests.partitions import cuttable_cluster
from tests.processes import wait_until

pytestmark = pytest.mark.heavy


def health(node):
    with suppress(ConnectionError):
        return node.ask("GET", "/v1/node", prefer="health").headers["dayfly-health"]
    return "down"


@contextmanager
def backlog(folder):
    """Yield a cluster whose second node is cut off, and lacks corrections that lie behind 4 MB of records."""
    with cuttable_cluster(2) as c:
        a, b = c.nodes
        b.kill()
        b.arguments += ["--data-dir", str(folder)]
        b.constants = {"api.routes.catching_up.READ_HOLD_S": 0.5}
        b.start().wait_ready()
        writer, wait = Client(a.url), {"wait": 2, "wait_s": 60}
        writer.post("open", id="home/door", **wait)
        writer.post("first", id="drafts/1", **wait)
        writer.post("secret", id="secret", **wait)
        value = writer.set("home/temp", "21", **wait)
        writer.send(BytesIO(b"old"), id="prices.txt", version=True, **wait)
        assert b.ask("GET", "/v1/files/prices.txt").body == b"old"
        c.cut(b)
        noise = random.Random(1)
        a.post_batch([noise.randbytes(1_000).hex() for _ in range(2_000)], "logs/")
        writer.set("home/door", "locked")
        writer.post("second", id="drafts/2")
        writer.send(BytesIO(b"new"), id="prices.txt", version=True)
        c.limit(20_000)
        yield c, b, value.id


def test_a_node_that_is_behind_marks_what_a_missing_record_could_change(tmp_path, caplog):
    with backlog(tmp_path) as (c, b, value_id):

        def run(*arguments):
            return dayfly(*arguments, DAYFLY_NODE=b.url)

        wait_until(lambda: health(b) == "isolated", "b is alone")
        assert [run(*each).code for each in (("get", "home/door"), ("list",))] == [0, 0]
        c.heal()
        wait_until(lambda: health(b) == "behind", "b is behind")

        for path in ("series/home/door", "series/unknown", "records", "files/prices.txt"):
            assert b.ask("GET", f"/v1/{path}").headers.get("dayfly-incomplete") == "behind", path
        assert Client(b.url).newest("home/door").raw == "open"
        assert "is behind" in caplog.text
        for arguments, code, shown in (
            (("get", "home/door"), 4, "open"),
            (("get", "home/door", "--history"), 4, "open"),
            (("get", "prices.txt"), 4, "old"),
            (("get", "drafts/2"), 4, ""),
            (("list", "--prefix", "drafts/"), 4, "drafts/1"),
            (("list", "--files"), 4, "prices.txt"),
            (("retract", "drafts/"), 4, "drafts/1"),
            (("retract", "drafts/"), 4, ""),
            (("get", "--exact", "home/door"), 0, "open"),
            (("get", value_id), 0, "21"),
            (("retract", "secret"), 0, "retracted"),
            (("retract", "home/temp"), 0, "home/temp"),
            (("set", "home/light", "on"), 0, "stored"),
        ):
            done = run(*arguments)
            assert (done.code, shown in done.out) == (code, True), (arguments, done.err)
        assert "outdated" not in run("peers").err

        c.limit(None)
        wait_until(lambda: health(b) == "ok", "b has caught up")
        assert [(done.code, done.out) for done in [run("get", "home/door")]] == [(0, "locked")]
        done = run("retract", "drafts/")
        assert (done.code, [line["id"] for line in done.lines]) == (0, ["drafts/2"])


def test_a_read_by_name_waits_for_the_copy(tmp_path):
    with backlog(tmp_path) as (c, b, _):
        b.kill()
        c.heal()
        b.start()
        wait_until(lambda: health(b) == "behind", "b is copying")
        for path in ("/v1/files/prices.txt", "/v1/files/prices.txt?spread", "/videos/prices.txt"):
            assert b.ask("GET", path).status == 503, path
        assert b.ask("GET", "/v1/videos/prices.txt").status == 503
        for query in ("exact=1", "partial=1"):
            assert b.ask("GET", f"/v1/files/prices.txt?{query}").body == b"old"
        with pytest.raises(NodeRefused, match="catching-up"):
            Client(b.url, timeout_s=2).fetch("prices.txt", BytesIO())
        assert dayfly("get", "--exact", "home/door", DAYFLY_NODE=b.url).out == "open"
        assert b.ask("PUT", "/v1/files/own.txt?timeout=0s", b"own").status in (201, 202)
        assert b.ask("GET", "/v1/files/own.txt").body == b"own"

        asked = b.get("/v1/node")["records"]
        with ThreadPoolExecutor() as pool:
            door, prices = (
                pool.submit(dayfly, "get", each, DAYFLY_NODE=b.url) for each in ("home/door", "prices.txt")
            )
            wait_until(lambda: b.get("/v1/node")["records"] > asked + 50, "the copy goes on")
            c.limit(None)
        assert [(each.result().code, each.result().out) for each in (door, prices)] == [
            (0, "locked"),
            (0, "new"),
        ]
