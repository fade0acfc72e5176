"""Real NATS servers with JetStream, and a blocking client for them."""

import asyncio
import json
from contextlib import ExitStack, contextmanager, suppress

import nats

from tests.processes import free_port, wait_until
from tests.programs import running

STREAM = "S"


class Servers:
    """Each call makes its own connection, so it also works after a server was killed.

    Attributes:
        programs: the servers by port, which is also their name.
        login: the options of nats-py with which the calls connect.
    """

    def __init__(self, programs, login):
        self.programs = programs
        self.login = login
        self.hosts = ",".join(f"127.0.0.1:{port}" for port in programs)
        self.url = f"nats://{self.hosts}"

    def call(self, work):
        """Return `await work(connection)`."""

        async def connected():
            port = next(port for port, program in self.programs.items() if program.process.poll() is None)
            async with await nats.connect(
                f"127.0.0.1:{port}", connect_timeout=30, **self.login
            ) as connection:
                return await work(connection)

        return asyncio.run(connected())

    def api(self, subject, **body):
        """Call JetStream's API. Try again until it succeeds, since the servers may be electing a leader."""
        answer = {}
        # A single server loses no request, and would refuse the repeat of a slow deletion.
        timeout_s = 30 if len(self.programs) == 1 else 2

        def succeeds():
            nonlocal answer
            request = json.dumps(body).encode() if body else b""
            with suppress(nats.errors.Error):
                reply = self.call(lambda nc: nc.request(f"$JS.API.{subject}", request, timeout_s))
                answer = json.loads(reply.data)
            return answer and "error" not in answer

        wait_until(succeeds, f"{subject} succeeds")
        return answer

    def stream(self, action="CREATE", **config):
        defaults = {"subjects": ["a", "a.>"], "discard": "new", "num_replicas": len(self.programs)}
        self.api(f"STREAM.{action}.{STREAM}", name=STREAM, **(defaults | config))

    def info(self):
        return self.api(f"STREAM.INFO.{STREAM}")

    def count(self):
        return self.info()["state"]["messages"]

    def publish(self, subject, payload, headers=None):
        self.call(lambda nc: nc.jetstream(timeout=30).publish(subject, payload, headers=headers))

    def messages(self):
        """Return all messages of the stream."""
        state = self.info()["state"]

        async def read(connection):
            js = connection.jetstream(timeout=30)
            # The stream's leader answers these. NATS may place a new consumer on a server that was killed.
            first = state["first_seq"]
            return [await js.get_msg(STREAM, seq) for seq in range(first, first + state["messages"])]

        return self.call(read)


@contextmanager
def nats_servers(folder, *options, count=1, **login):
    routes = {free_port(): f"nats://127.0.0.1:{free_port()}" for _ in range(count)}
    programs = {}
    with ExitStack() as stack:
        for port, route in routes.items():
            command = [
                "nats-server",
                "-a",
                "127.0.0.1",
                "-p",
                port,
                "-n",
                port,
                "-js",
                "-sd",
                folder / str(port),
            ]
            if count > 1:
                command += [
                    "--cluster_name",
                    "test",
                    "--cluster",
                    route,
                    "--routes",
                    ",".join(routes.values()),
                ]
            programs[port] = stack.enter_context(running(*command, *options, port=port))
        yield Servers(programs, login)
