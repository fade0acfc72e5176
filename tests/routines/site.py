"""Whole nodes in the test's process, with a clock that the test moves, and a destination.

CONTRIBUTING.md shows how to write a routine, under "Add a trouble or warning".
"""

import functools
import http.client
import json
import ssl
import time
from contextvars import ContextVar
from datetime import timedelta
from types import SimpleNamespace

import trio
import trio.testing

from cluster.keys.cluster_key import SECRET_BYTES, ClusterKey
from dayfly.running.control import Control
from dayfly.running.serve import serve
from node.settings.config import load
from node.settings.sources import gather
from tests.api.conftest import VirtualClock
from tests.api.rawhttp import running
from tests.little_memory import LittleMemory
from tests.processes import Answer, free_port

# A message comes within this time: an all-clear waits for 45 s, and a new sender for up to 60 s.
SETTLE_S = 75
PATIENCE_S = 600
STEP_S = 0.5

# These warnings are right while fewer than two watched machines run. Routines do not list them.
OF_ONE_MACHINE = ("can serve the destination phone; start", "is the only watched machine that can send")

_machine = ContextVar("machine", default=None)


def routine(story):
    """Make a test of an async function with the argument `site`. It fails for any unexpected message."""

    @functools.wraps(story)
    def test(site, **arguments):
        trio.run(site.run, functools.partial(story, site, **arguments), clock=site.clock)

    return test


class Machine:
    """A node with its data directory. It implements `serve.Host`.

    Attributes:
        settings: by their keys in `dayfly.toml`. A change applies at the next start.
        node: the running `Node`, or None.
        ahead_s: how far its wall clock is ahead of the right time.
    """

    owns_process = True
    impatient = None

    def __init__(self, site, name, settings):
        self.name, self.settings, self.node, self.ahead_s = name, settings, None, 0
        self.port, self.peer = free_port(), f"127.0.0.1:{free_port()}"
        self.url, self.data_dir = f"http://127.0.0.1:{self.port}", site.folder / name
        self._site = site

    def make_control(self, node):
        self.control = Control(node, self.stopping, listed=False)
        return self.control

    def before_start(self, node):
        pass

    def after_start(self, node, nursery):
        self.node = node

    async def start(self, **changed):
        """Start the node, and wait until it is ready. A setting of None is left out."""
        self.settings |= changed
        own = {"name": self.name, "data_dir": self.data_dir, "http": f"127.0.0.1:{self.port}"}
        given = own | {"peer": self.peer, "multicast": "off", "encoders": 0, "private": False} | self.settings
        flags = {key: [str(value)] for key, value in given.items() if value is not None}
        config = load(gather(flags, {}, self._site.folder / "dayfly.toml"))
        self.stopping, self._stopped = trio.Event(), trio.Event()
        self._site.nursery.start_soon(self._serve, config)
        while self.node is None:  # noqa: ASYNC110 (the node may fail instead)
            await trio.sleep(0.001)
        await self._site.until(lambda: self.node.ready, f"{self.name} is ready")
        return self

    async def _serve(self, config):
        _machine.set(self)
        await serve(config, self)
        self._stopped.set()

    async def stop(self):
        self.node = None
        self.stopping.set()
        await self._stopped.wait()

    async def restart(self, **changed):
        await self.stop()
        await self.start(**changed)

    async def ask(self, method, path, body=None, *, token=None, **headers):
        """Send one request, as the administrator unless it has a token or cookie. A dict is sent as JSON."""
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        if token or "cookie" not in headers:
            headers["authorization"] = f"Bearer {token or self.control.token}"
        if isinstance(body, dict):
            body, headers["content-type"] = json.dumps(body), "application/json"

        def send():
            connection = http.client.HTTPConnection("127.0.0.1", self.port)
            if self.settings.get("http_cert"):  # The certificate's dates follow the routine's clock.
                context = ssl._create_unverified_context()  # noqa: S323
                connection = http.client.HTTPSConnection("127.0.0.1", self.port, context=context)
            try:
                connection.request(method, path, body, headers)
                answer = connection.getresponse()
                return Answer(answer.status, {k.lower(): v for k, v in answer.getheaders()}, answer.read())
            finally:
                connection.close()

        return await trio.to_thread.run_sync(send)

    async def shows(self, *warnings, fails=""):
        """Check the status now: it fails only with the summary `fails`, and has only these warnings.

        Each of `warnings` is a part of "FOUND; FIX".
        """
        status = (await self.ask("GET", "/v1/status")).json()
        found = [f"{each['found']}; {each['fix']}" for each in status["warnings"]]
        if sum(each.settings["down_after"] != "off" for each in self._site.running()) < 2:
            found = [text for text in found if not any(part in text for part in OF_ONE_MACHINE)]
        assert ("" if status["ok"] else status["summary"]) == fails, found
        assert_each_has(found, warnings)
        assert fails or all(trouble.is_warning for trouble in self.node.health.own)


def assert_each_has(texts, parts):
    """Check that each part is in a text of its own, and that no text is left over."""
    left = list(texts)
    for part in parts:
        found = [text for text in left if part in text]
        assert found, f"{part!r} is not in {texts}"
        left.remove(found[0])
    assert not left, f"nobody expects {left}"


class Site:
    """A closed cluster. Its first node adds a webhook as the destination, and the others join that node.

    Attributes:
        url: of the destination's server. Its path `/target` serves as a `--target`.
        target_status: the answer of that target.
        memory: the limit and the use that all nodes read. They begin at 1,024 and 100 MiB.
    """

    def __init__(self, folder, monkeypatch):
        self.folder, self.clock, self.machines = folder, VirtualClock(), []
        self._messages, self.target_status = [], 200
        self._epoch_s = time.time()
        monkeypatch.setattr("node.process.clock.time", SimpleNamespace(time_ns=self._time_ns))
        # OpenSSL checks the certificates of peers by the real clock.
        monkeypatch.setattr("cluster.keys.certificate.VALIDITY_MS", 20 * 365 * 86_400_000)
        self._threads, self._run_sync = 0, trio.to_thread.run_sync
        monkeypatch.setattr(trio.to_thread, "run_sync", self._in_counted_thread)
        self.memory = LittleMemory(folder, 1024).apply(monkeypatch)
        self.memory.set_used(100)
        (folder / "dayfly.toml").touch()
        (folder / "cluster.key").touch(0o600)
        (folder / "cluster.key").write_text(ClusterKey(bytes(SECRET_BYTES)).line)

    @property
    def time_s(self):
        """The right time, in Unix seconds."""
        return self._epoch_s + self.clock.current_time()

    def _time_ns(self):
        machine = _machine.get()
        return round((self.time_s + (machine.ahead_s if machine else 0)) * 1e9)

    async def _in_counted_thread(self, *arguments, **options):
        self._threads += 1
        try:
            return await self._run_sync(*arguments, **options)
        finally:
            self._threads -= 1

    async def run(self, story):
        async with running(self._receive) as server, trio.open_nursery() as self.nursery:
            self.url = f"http://127.0.0.1:{server.port}"
            try:
                await story()
                await self.hears()
            except Exception as error:  # Without an exception group, pytest's report is short.
                failure = error
            else:
                failure = None
            for machine in self.running():
                await machine.stop()
        if failure:
            raise failure

    async def _receive(self, scope, receive, send):
        if scope["type"] != "http":
            return
        body, more = b"", True
        while more:
            event = await receive()
            body, more = body + event.get("body", b""), event.get("more_body")
        if scope["path"] == "/hook":
            self._messages.append(json.loads(body)["raw"])
        status = self.target_status if scope["path"] == "/target" else 200
        await send({"type": "http.response.start", "status": status, "headers": [(b"content-length", b"0")]})
        await send({"type": "http.response.body", "body": b""})

    def running(self):
        return [machine for machine in self.machines if machine.node]

    async def start(self, name, **settings):
        """Start a new machine, and wait until its status can be fine."""
        usual = {"key_file": self.folder / "cluster.key", "write_token": "a secret that no routine uses"}
        usual |= {"join": self.machines[0].peer if self.machines else None, "down_after": "5m"}
        self.machines.append(machine := Machine(self, name, usual | settings))
        await machine.start()
        if len(self.machines) == 1:
            rule = {"url": f"{self.url}/hook", "test": False}
            assert (answer := await machine.ask("PUT", "/v1/notify/phone", rule)).status == 200, answer
        await self.wait(10)
        return machine

    async def wait(self, seconds=SETTLE_S):
        """Let the time pass in small steps, so that every timer runs. This takes little real time."""
        for _ in range(round(seconds / STEP_S)):
            self.clock.jump(STEP_S)
            await trio.testing.wait_all_tasks_blocked()
            while self._threads:  # noqa: ASYNC110 (on a busy machine, their time limits would pass)
                await trio.sleep(0.001)

    async def until(self, condition, what):
        for _ in range(round(PATIENCE_S / STEP_S)):
            if condition():
                return
            await self.wait(STEP_S)
        raise AssertionError(f"it did not happen that {what}")

    async def skip(self, **duration):
        """Move all clocks at once, as in `skip(days=30)`, and let the nodes link again."""
        self.clock.jump(timedelta(**duration).total_seconds())
        await self.wait()

    async def resume(self, **duration):
        """Wake all machines from a pause. Their wall clocks step, and their monotonic clocks stood still."""
        self._epoch_s += timedelta(**duration).total_seconds()
        await self.wait()

    async def hears(self, *messages):
        """Check that the destination has got these messages since the last call, and gets no other."""
        await self.wait()
        await self.until(lambda: len(self._messages) >= len(messages), f"{self._messages} became {messages}")
        heard, self._messages = self._messages, []
        assert_each_has(heard, messages)
