"""Run a RabbitMQ that shares nothing with one of the system, and use the encoder's queues."""

import json
import os
import signal
import socket
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pika
import pytest

from tests.processes import free_port, wait_until

RABBIT = Path("/usr/lib/rabbitmq/bin/rabbitmq-server")

needs_rabbit = [
    pytest.mark.heavy,
    # The newer interface of pika is missing from the releases that distributions have.
    pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated"),
    pytest.mark.skipif(not RABBIT.exists(), reason="rabbitmq-server is not installed"),
]


class Rabbit:
    """`settings` are lines of `rabbitmq.conf`. The queues outlast `kill`."""

    def __init__(self, folder, settings=""):
        self.port = free_port()
        self.url = f"amqp://127.0.0.1:{self.port}"
        (folder / "rabbitmq.conf").write_text(settings)
        loopback = "-kernel inet_dist_use_interface {127,0,0,1}"
        variables = {
            "NODENAME": "test@localhost",
            "NODE_IP_ADDRESS": "127.0.0.1",
            "NODE_PORT": self.port,
            "DIST_PORT": free_port(),
            "MNESIA_BASE": folder,
            "LOG_BASE": folder,
            "CONFIG_FILE": folder / "rabbitmq.conf",
            "ENABLED_PLUGINS_FILE": folder / "plugins",
            # Busy waiting would take CPU time from the nodes.
            "SERVER_ADDITIONAL_ERL_ARGS": f"+sbwt none +sbwtdcpu none +sbwtdio none {loopback}",
            "CTL_ERL_ARGS": f"+sbwt none {loopback}",
        }
        self._environment = os.environ | {f"RABBITMQ_{name}": str(each) for name, each in variables.items()}
        self._environment |= {
            "HOME": str(folder),
            "ERL_EPMD_PORT": str(free_port()),
            "ERL_EPMD_ADDRESS": "127.0.0.1",
        }
        self._processes = []

    def start(self):
        options = {"env": self._environment, "stdin": subprocess.DEVNULL, "process_group": 0}
        self._processes = [subprocess.Popen([program], **options) for program in ("epmd", RABBIT)]

        def listens():
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port)) == 0

        wait_until(listens, "RabbitMQ listens", 240)

    def kill(self):
        while self._processes:
            process = self._processes.pop()
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def control(self, *words):
        """Run `rabbitmqctl`, and return its output."""
        command = [RABBIT.with_name("rabbitmqctl"), *words]
        return subprocess.check_output(command, env=self._environment, stdin=subprocess.DEVNULL, text=True)

    @contextmanager
    def channel(self):
        with pika.BlockingConnection(pika.URLParameters(self.url)) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            yield channel

    def declare(self, arguments):
        """Make all queues and bindings by hand. `arguments` has those of some queues, by their names."""
        with self.channel() as channel:
            channel.exchange_declare("dlx", "fanout", durable=True)
            for queue in ("videos", "videos-result", "videos-failed"):
                channel.queue_declare(queue, durable=True, arguments=arguments.get(queue))
            channel.queue_bind("videos-result", "amq.direct", "jobs")
            channel.queue_bind("videos-failed", "dlx")

    def send(self, *messages):
        """Publish bytes as they are, and anything else as JSON."""
        with self.channel() as channel:
            for message in messages:
                body = message if isinstance(message, bytes) else json.dumps(message)
                channel.basic_publish("", "videos", body, pika.BasicProperties(delivery_mode=2), True)

    def take(self, queue, count=1):
        """Wait for this many messages, and return their bodies."""
        bodies = []
        with self.channel() as channel:
            for delivery, _, body in channel.consume(queue, inactivity_timeout=150):
                assert delivery is not None, f"{queue} has only {bodies}"
                channel.basic_ack(delivery.delivery_tag)
                bodies.append(body)
                if len(bodies) == count:
                    break
        return bodies

    def results(self, count=1):
        return [json.loads(body) for body in self.take("videos-result", count)]

    def count(self, queue):
        """Return how many messages wait in a queue, without those that a consumer has in hand."""
        with self.channel() as channel:
            return channel.queue_declare(queue, passive=True).method.message_count

    def clear(self):
        with self.channel() as channel:
            for queue in ("videos", "videos-result", "videos-failed"):
                channel.queue_delete(queue)
            channel.exchange_delete("dlx")


@contextmanager
def rabbit(folder, settings=""):
    broker = Rabbit(folder, settings)
    try:
        broker.start()
        yield broker
    finally:
        broker.kill()
