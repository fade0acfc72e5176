"""The example `chat.py` runs on several hosts, from an installed Dayfly, and keeps a stranger out."""

import signal
import socket
import subprocess
from contextlib import ExitStack
from http.client import HTTPConnection

import pytest

from tests.hosts.network import network
from tests.processes import ROOT, wait_until

pytestmark = pytest.mark.heavy


class Chat:
    def __init__(self, installed, host, key, name, stack):
        self.host, self.name, self.output = host, name, key.with_name(f"{name}.txt")
        # A shell's background job inherits an ignored SIGINT, which a terminal's job does not.
        command = ["setpriv", "--pdeathsig", "KILL", "env", "--default-signal=INT", "python"]
        command += [ROOT / "docs/examples/chat.py", key, name]
        with host.space.entered(), self.output.open("w") as output:
            streams = {"stdin": subprocess.PIPE, "stdout": output, "stderr": output}
            self.process = subprocess.Popen(command, env=installed.environment, text=True, **streams)
        stack.enter_context(self.process)
        stack.callback(self.process.kill)

    def say(self, text):
        print(text, file=self.process.stdin, flush=True)

    def lines(self):
        return self.output.read_text().splitlines()

    def wait_for(self, line):
        wait_until(lambda: line in self.lines(), f"{self.name} prints {line}")

    def wait_online(self, names):
        def last():
            return [line for line in self.lines() if line.startswith("online:")][-1:]

        wait_until(lambda: last() == [f"online: {names}"], f"{self.name} sees {names}")


def assert_needs_a_token(host, stranger):
    """Beside the peer port there is only the client port, which is on loopback and private."""
    listeners = {line.split()[3] for line in host.space.run("ss", "-Hltn").splitlines()}
    (http,) = [each for each in listeners if not each.endswith(":7946")]
    with stranger.space.entered(), pytest.raises(ConnectionRefusedError):
        socket.create_connection((host.address, int(http.rpartition(":")[2])), 30)
    for method, body in (("GET", None), ("POST", "hello")):
        with host.space.entered():
            connection = HTTPConnection(http, timeout=30)
            connection.request(method, "/v1/records", body)
        assert connection.getresponse().status == 401
        connection.close()


def test_three_hosts_chat_and_a_fourth_neither_reads_nor_posts(installed, tmp_path):
    key, other_key = tmp_path / "chat.key", tmp_path / "other.key"
    for file in (key, other_key):
        installed.run("dayfly", "keygen", "-o", file, folder=tmp_path)
    with network(4) as net, ExitStack() as stack:
        people = zip(net.hosts, (key, key, key, other_key), ("ann", "bob", "cat", "eve"), strict=True)
        ann, bob, cat, eve = (Chat(installed, *each, stack) for each in people)
        for each in (ann, bob, cat):
            each.wait_online("ann, bob, cat")
        eve.say("let me in")
        eve.wait_for("(nobody else has this yet; it is lost if you leave now)")
        ann.say("hello \x1b[2J")
        for each in (ann, bob, cat):
            each.wait_for("ann: hello [2J")
        assert_needs_a_token(ann.host, eve.host)

        cat.process.send_signal(signal.SIGTERM)
        ann.wait_online("ann, bob")
        bob.process.send_signal(signal.SIGINT)
        ann.wait_online("ann")
        ann.process.stdin.close()
        assert [each.process.wait(60) for each in (ann, bob, cat)] == [0, 0, 0]

        for each in (ann, bob, cat):
            # On a busy machine, the receipts of ann's post may come too late.
            said = [line for line in each.lines() if not line.startswith(("online:", "(nobody else"))]
            assert said == ["ann: hello [2J"]
        assert not [line for line in eve.lines() if "ann" in line]
