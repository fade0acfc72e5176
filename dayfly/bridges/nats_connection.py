"""A connection to one of several NATS servers, and the cause and the fix for what goes wrong with it."""

import asyncio
import re
import shlex
import ssl
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from nats import errors
from nats.aio.client import Client
from nats.aio.msg import Msg
from nats.js.api import StreamConfig
from nats.js.errors import APIError, NotFoundError

from dayfly.bridges.nats_names import covers
from dayfly.bridges.sink import BridgeError

# The time for connecting, and for an answer of JetStream.
ANSWER_S: Final = 5

# All that a call of nats-py or of `Connection` raises when the servers are in trouble.
TROUBLE: Final = (BridgeError, errors.Error, OSError)

LOGIN: Final = "write USER@HOST and --broker-password file:PATH, or only --broker-password for a token"


class Servers(NamedTuple):
    """The servers of one NATS cluster, each as HOST:PORT. Without a `user`, the `password` is a token."""

    hosts: Sequence[str]
    tls: ssl.SSLContext | None
    user: str
    password: str


class Connection:
    """Connects when it is needed. nats-py's own reconnecting stops for good after most errors of a server.

    Attributes:
        inbox: messages to `{inbox}.TOKEN` go into `replies`.
    """

    def __init__(self, servers: Servers) -> None:
        self.client = Client()
        self.inbox = self.client.new_inbox()
        self.replies = asyncio.Queue[Msg]()
        self._servers = servers
        self._hosts = deque(servers.hosts)
        self._last_error: Exception | None = None

    async def open(self) -> None:
        """Connect to the next server that answers, unless the connection is still up. Raises BridgeError."""
        if self.client.is_connected:
            return
        causes: list[str] = []
        for host in list(self._hosts):
            self._hosts.rotate(-1)
            try:
                await self._connect(host)
            except TROUBLE as error:
                causes.append(self.explain(error))
                await self.close()
            else:
                return
        raise BridgeError(". Another server: ".join(sorted(set(causes))))

    async def close(self) -> None:
        with suppress(*TROUBLE):
            await asyncio.wait_for(self.client.close(), ANSWER_S)

    async def next_replies(self, timeout_s: float) -> list[Msg]:
        """Wait for a reply, and return all that have arrived. Raises TimeoutError."""
        async with asyncio.timeout(timeout_s):
            first = await self.replies.get()
        return [first, *(self.replies.get_nowait() for _ in range(self.replies.qsize()))]

    async def find_stream(self, subjects: Sequence[str], *, takes_all: bool) -> StreamConfig:
        """Return the one stream that has these subjects. With `takes_all`, a part of them is not enough."""
        jetstream = self.client.jetstream(timeout=ANSWER_S)
        names = set[str]()
        for subject in subjects:
            with suppress(NotFoundError):
                names.add(await jetstream.find_stream_name_by_subject(subject))
        if not names:
            name = re.sub("[^A-Z0-9]", "_", subjects[0].partition(".")[0].upper())
            replicas = " --replicas 3" if len(self._hosts) >= 3 else ""
            command = f"nats stream add {name} {_option(subjects)} --discard new{replicas} --defaults"
            raise BridgeError(f"no stream takes {', '.join(subjects)}; create one with:\n{command}")
        if len(names) > 1:
            raise BridgeError(
                f"the topics are in the streams {', '.join(sorted(names))}; run a bridge for each"
            )
        stream = (await jetstream.stream_info(names.pop())).config
        held = stream.subjects or []
        missing = [subject for subject in subjects if not any(covers(each, subject) for each in held)]
        if takes_all and missing:
            kept = [each for each in held if not any(covers(subject, each) for subject in missing)]
            raise BridgeError(
                f"the stream {stream.name} does not take {', '.join(missing)}; narrow --topic, or type:\n"
                f"nats stream edit {shlex.quote(stream.name or '')} {_option([*kept, *missing])}"
            )
        if takes_all and stream.no_ack:
            raise BridgeError(f"the stream {stream.name} acknowledges nothing; turn off its no_ack")
        return stream

    def explain(self, error: Exception) -> str:
        """Return the cause of an error in `TROUBLE`, and the fix if there is one."""
        if isinstance(error, TimeoutError | errors.NoServersError):  # Only the callback gets their cause.
            error = self._last_error or error
        self._last_error = None
        text = getattr(error, "strerror", None) or str(error).removeprefix("nats: ")
        match error:
            case BridgeError():
                return text
            case APIError():
                return error.description or "JetStream is off; start nats-server with --jetstream"
            case ssl.SSLCertVerificationError():
                return (
                    f"its certificate is not trusted ({error.verify_message}); check --broker-ca and the host"
                )
            case errors.SecureConnWantedError():
                return "it offers no TLS; give it a certificate, or write nats:// without --broker-ca"
            case ConnectionRefusedError():
                return "nothing listens there; start nats-server, or check the port"
            case errors.StaleConnectionError() | errors.ConnectionClosedError():
                return "the connection has ended"
            case TimeoutError():
                return "it does not answer"
        if "authorization violation" in text.lower():
            return f"it has refused the login; {LOGIN}"
        if "permissions violation" in text:
            return f"{text}; allow that subject for the bridge's user"
        return text

    async def _connect(self, host: str) -> None:
        _, tls, user, password = self._servers
        self.client = Client()
        await self.client.connect(
            f"nats://{host}",
            name="dayfly bridge",
            tls=tls,
            user=user or None,
            password=password if user else None,
            token=password if password and not user else None,
            error_cb=self._note_error,
            connect_timeout=ANSWER_S,
            ping_interval=ANSWER_S,
            skip_subject_validation=True,  # `nats_names` has encoded them.
            allow_reconnect=False,
            max_reconnect_attempts=1,  # This also limits the first connect, and 0 would mean for ever.
            reconnect_time_wait=0,
            pending_size=0,  # A publish never waits for the socket. The bridge limits what is in flight.
        )
        self._last_error = None
        await self.client.subscribe(f"{self.inbox}.*", cb=self.replies.put)

    async def _note_error(self, error: Exception) -> None:
        self._last_error = error


def _option(subjects: Sequence[str]) -> str:
    return f"--subjects {shlex.quote(','.join(subjects))}"
