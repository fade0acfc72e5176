"""What `peers`, `doctor`, `--wait` and `forget` say about far, stopped, lost and restarted nodes."""

import re
import signal

import pytest

from tests.dayfly.commands import dayfly, on_terminal
from tests.doctor import forked_doctor
from tests.hub import start_hub, states
from tests.processes import cluster, free_port, wait_until

pytestmark = pytest.mark.heavy


def faults(node):
    lines = forked_doctor(*node.arguments).lines
    return [f["found"] for f in lines if f["level"] != "good"]


def wait_states(node, **wanted):
    wait_until(lambda: states(node) == wanted, f"the node shows {wanted}", 20)


def test_a_home_names_far_stopped_and_lost_nodes_and_forgets_them_everywhere():
    with cluster() as c:
        server, home, hb, desk = start_hub(c, "ha", "hb", "desk")
        at = ("--node", home.url)
        assert re.search(r"hb +through server +up", on_terminal("peers", *at))
        posted = on_terminal("post", "--wait", "all", "--timeout", "20s", "--id", "x", "hello", *at)
        assert re.search(r"on 4 of 4 nodes after \d+ ms \(2 through server\)", posted)
        assert faults(home) == faults(server) == []

        desk.signal(signal.SIGINT)
        wait_states(home, server="up", hb="member", desk="stopped")
        assert re.search(r"desk stopped \d+ s ago", on_terminal("peers", *at))
        assert faults(home) == faults(server) == []

        hb.kill()
        wait_states(home, server="up", hb="lost", desk="stopped")
        (fault,) = faults(home)
        assert fault.startswith("hb was lost")
        retracted = dayfly("retract", "--wait", "all", "--timeout", "20s", "x", *at)
        assert (retracted.code, retracted.err) == (0, "dayfly: hb is lost, and may still serve the text\n")

        for name, why in (("server", "is running"), ("ha", "is running"), ("h/b", "knows no node 'h/b'")):
            refused = dayfly("forget", name, *at)
            assert refused.code == 1, refused.err
            assert why in refused.err, refused.err
        assert home.ask("DELETE", "/v1/peers/hb", x_forwarded_for="192.0.2.1").json()["code"] == "local-only"
        assert on_terminal("forget", "hb", *at) == "hb is forgotten\n"
        assert home.ask("DELETE", "/v1/peers/desk").json()["forgotten"][0]["name"] == "desk"
        wait_states(server, ha="up")
        assert faults(home) == faults(server) == []


def test_a_node_that_should_have_peers_says_so():
    words = "should have peers and has none"
    with cluster() as c:
        server, home = start_hub(c, "ha")
        assert home.get("/v1/node")["isolated"] is False
        assert words not in home.log.read_text()
        server.kill()
        home.wait_logged(words)
        assert home.get("/v1/node")["isolated"]
        assert b"\ndayfly_isolated 1.0" in home.ask("GET", "/metrics").body
        assert any(words in fault for fault in faults(home))
        assert words in on_terminal("peers", "--node", home.url)
        posted = dayfly("post", "--wait", "all", "--timeout", "0.1s", "hello", "--node", home.url)
        assert posted.code == 4
        assert words in posted.err
        assert home.log.read_text().count(words) == 1

        assert dayfly("forget", "server", "--node", home.url).code == 0
        (address,) = states(home)
        assert "--join names" in dayfly("forget", address, "--node", home.url).err


def test_a_stopped_join_node_is_no_fault_while_others_are_linked():
    with cluster() as c:
        port = free_port()
        first = c.add("--name", "first", "--peer", f"127.0.0.1:{port}", multicast=False).wait_ready()
        one, _ = (c.add("--name", n, "--join", f"localhost:{port}", multicast=False) for n in ("one", "two"))
        c.wait_linked()
        first.signal(signal.SIGINT)
        wait_states(one, two="up", first="stopped")
        assert faults(one) == []


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_a_restart_with_a_new_name_and_port_leaves_no_ghost(number):
    with cluster() as c:
        node, *others = c.start(3)
        old = node.get("/v1/node")["name"]
        node.signal(number)
        node.process.wait()
        gone = "stopped" if number == signal.SIGINT else "lost"
        wait_until(lambda: all(states(n).get(old) == gone for n in others), "the others notice", 20)
        assert node.start().wait_ready().get("/v1/node")["name"] != old
        wait_until(lambda: all([*states(n).values()] == ["up", "up"] for n in c.nodes), "all is green", 20)
        assert [faults(n) for n in c.nodes] == [[], [], []]
