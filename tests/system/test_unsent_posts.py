"""Real members tell of posts that expired during an outage, and only of those."""

import signal
import time
from functools import partial

import pytest

from cluster.engine.unsent import UnsentNote
from cluster.keys.cluster_key import SECRET_BYTES, ClusterKey
from node.data.saved_unsent import read_note, write_note
from tests.dayfly.commands import dayfly
from tests.processes import ROOT, cluster, wait_until
from tests.releases.write_data import UNSENT_NOTE

LOST = "shop may have lost posts"


def move_clock(hours):
    real_ns = time.time_ns
    time.time_ns = lambda: real_ns() + hours * 3_600 * 10**9


def write_note_slowly(path, note):
    """A post that did not wait for its note would be acknowledged long before this ends."""
    time.sleep(0.5)
    write_note(path, note)


def start_after_the_weekend(node):
    node.kill()
    node.prepare = partial(move_clock, 48)
    node.start().wait_ready()


def stop(node):
    node.signal(signal.SIGTERM)
    node.process.wait()


def summary(node):
    return node.get("/v1/status")["summary"]


@pytest.fixture
def pair(request, tmp_path):
    """The parameter is the `--down-after` of the server and of the shop."""
    key = tmp_path / "cluster.key"
    key.touch(0o600)
    key.write_text(ClusterKey(bytes(SECRET_BYTES)).line)
    with cluster("--key-file", str(key), "--join-timeout", "0") as c:
        c.constants["node.data.saved_unsent.write_note"] = write_note_slowly
        c.constants["cluster.engine.readiness.ALONE_GRACE_S"] = 0.05
        c.constants["cluster.service.AGREEMENT_S_MAX"] = 30.0
        c.constants["dayfly.running.serve.NODE_STOP_S"] = 60.0
        server, shop = (
            c.add("--name", name, "--data-dir", str(tmp_path / name), "--down-after", down_after)
            for name, down_after in zip(
                ("server", "shop"), getattr(request, "param", ("1h", "1h")), strict=True
            )
        )
        c.wait_linked()
        wait_until(lambda: any(peer["member"] for peer in shop.peers), "the shop knows the other member")
        yield server, shop


@pytest.mark.alarm(rings="posts", ends="posts")
@pytest.mark.heavy
def test_a_post_on_a_silent_link_is_told_after_a_crash_until_it_is_dismissed(pair):
    server, shop = pair
    server.signal(signal.SIGSTOP)
    shop.post("sale")
    shop.kill()
    server.kill()
    start_after_the_weekend(shop)
    assert LOST in summary(shop)
    shop.wait_logged("posts may have expired unsent")
    assert "before another node had them" in dayfly("doctor", "--json", "--node", shop.url).out
    assert shop.ask("DELETE", "/v1/warnings/damage").status == 204
    start_after_the_weekend(shop)
    assert LOST not in summary(shop)


@pytest.mark.parametrize("pair", [("off", "1h")], indirect=True)
def test_the_only_watched_member_tells_just_its_log(pair, tmp_path):
    server, shop = pair
    server.kill()
    shop.post("sale")
    start_after_the_weekend(shop)
    shop.wait_logged("posts may have expired unsent")
    assert LOST not in summary(shop)
    path = tmp_path / "shop/unsent.json"
    wait_until(lambda: read_note(path, wall_ms=1) == UnsentNote(), "nothing is left to tell later")


@pytest.mark.alarm(silent="posts")
@pytest.mark.heavy
def test_a_shop_that_closes_right_after_its_last_sale_has_lost_nothing(pair):
    _, shop = pair
    shop.post("sale")
    stop(shop)
    start_after_the_weekend(shop)
    assert LOST not in summary(shop)


@pytest.mark.heavy
@pytest.mark.parametrize("pair", [("1h", "off")], indirect=True)
def test_a_laptop_learns_without_an_ordinary_ping_that_its_post_has_arrived(pair, tmp_path):
    for node in pair:
        node.kill()
        node.constants["cluster.sync.reconciliation.STABLE_AGE_MS"] = 3_600_000
        node.start()
    _, laptop = pair
    wait_until(lambda: laptop.answers and any(peer["member"] for peer in laptop.peers), "both are linked")
    laptop.post("see you on Monday")
    path = tmp_path / "shop/unsent.json"
    wait_until(lambda: read_note(path, wall_ms=1) == UnsentNote(), "the post is no longer pending")


def test_the_first_format_of_the_note_opens():
    assert read_note(ROOT / "tests/releases/data/unsent-v1.txt", wall_ms=1) == UnsentNote(**UNSENT_NOTE)


@pytest.mark.parametrize("junk", [b"", b"\xff" * 500, b'{"first_ms":-1}', b'{"format":2}'], ids=range(4))
def test_an_unreadable_note_waits_for_an_agreement_and_is_overwritten(tmp_path, junk):
    path = tmp_path / "unsent.json"
    path.write_bytes(junk)
    assert read_note(path, wall_ms=5) == UnsentNote(first_ms=5)
    for note in (UnsentNote(2**53, 2**53, 2**53), UnsentNote()):
        write_note(path, note)
        assert read_note(path, wall_ms=5) == note
