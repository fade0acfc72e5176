"""A connection to one of several NATS servers, and the cause and the fix for what goes wrong with it."""

import asyncio
import re
import shlex
import ssl
import time
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from nats import errors
from nats.aio.client import Client, __version__
from nats.aio.msg import Msg
from nats.js.api import StreamConfig
from nats.js.errors import APIError, NotFoundError

from dayfly.bridges.nats_creds import Creds
from dayfly.bridges.nats_names import (
    covers,
    has_wildcard,
    meant_filter,
    narrowed,
    subjects_for,
    topic_options,
)
from dayfly.bridges.sink import BridgeError
from node.http_client.tls import verifying_context

# The time for connecting, and for an answer of JetStream.
ANSWER_S: Final = 5

# All that a call of nats-py or of `Connection` raises when the servers are in trouble.
TROUBLE: Final = (BridgeError, errors.Error, OSError)

LOGIN: Final = (
    "write USER@HOST and --broker-password file:PATH, or only --broker-password file:PATH for a token or a "
    ".creds file"
)

# The wait for a pong, after none, one and two recent pings that got none. A slow link looks like a frozen
# server, but does so on each new connection. The last wait lets 2 MiB pass at 64 kbit/s.
_PONG_S: Final = (ANSWER_S, 30, 300)
_RECENT_S: Final = 900

# The subjects of NATS itself that the bridge uses. docs/reference/nats.md lists them too.
_RIGHTS: Final = (
    "_INBOX.>",
    "$JS.ACK.>",
    "$JS.API.STREAM.NAMES",
    "$JS.API.STREAM.INFO.{stream}",
    "$JS.API.STREAM.MSG.GET.{stream}",
    "$JS.API.CONSUMER.INFO.{stream}.*",
    "$JS.API.CONSUMER.DURABLE.CREATE.{stream}.*",
    "$JS.API.CONSUMER.MSG.NEXT.{stream}.*",
)
_DENIAL: Final = re.compile(r'permissions violation for (publish|subscription) to "(\S+)"')


class Servers(NamedTuple):
    """The servers of one NATS cluster, each as HOST:PORT. Without a `user`, a text as `secret` is a token."""

    hosts: Sequence[str]
    tls: ssl.SSLContext | None
    user: str
    secret: str | Creds


class _Client(Client):
    """Does not log in without TLS if TLS was asked for.

    A system may supply nats-py 2.16, which uses TLS only if the server requires it. Later ones check this.
    """

    @property
    def ssl_context(self) -> ssl.SSLContext:
        """A server can require TLS although the URL did not ask for it."""
        return self.options.get("tls") or verifying_context()

    def _connect_command(self) -> bytes:
        is_plain = __version__.startswith("2.16.") and not self._server_info.get("tls_required")
        if is_plain and self.options.get("tls"):
            raise errors.SecureConnWantedError
        return super()._connect_command()


class Connection:
    """Connects when it is needed. nats-py's own reconnecting stops for good after most errors of a server.

    Attributes:
        inbox: messages to `{inbox}.TOKEN` go into `replies`.
    """

    def __init__(self, servers: Servers) -> None:
        self.client = _Client()
        self.inbox = self.client.new_inbox()
        self.replies = asyncio.Queue[Msg]()
        self._servers = servers
        self._hosts = deque(servers.hosts)
        self._last_error: Exception | None = None
        self._stream = ""
        self._missed_pongs_s = deque[float](maxlen=len(_PONG_S) - 1)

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

    async def recover(self, error: Exception, published: Iterable[str] = ()) -> str:
        """Leave a server that has not answered, and return `explain` of the error."""
        cause = self.explain(error, published)
        if isinstance(error, TimeoutError):
            await self.close()
        return cause

    async def next_replies(self, timeout_s: float) -> list[Msg]:
        """Wait for a reply, longer on a slow link, and return all that have arrived. Raises `TROUBLE`."""
        try:
            async with asyncio.timeout(timeout_s):
                first = await self.replies.get()
        except TimeoutError:
            await self.ping()
            async with asyncio.timeout(1):  # The stream stores a message a moment after the pong.
                first = await self.replies.get()
        return [first, *(self.replies.get_nowait() for _ in range(self.replies.qsize()))]

    async def ping(self) -> None:
        """Wait for a pong, which comes behind all that is under way in both directions. Raises `TROUBLE`."""
        missed = sum(time.monotonic() - at_s < _RECENT_S for at_s in self._missed_pongs_s)
        pong = asyncio.create_task(self.client.flush(_PONG_S[missed]))
        while not pong.done():
            if not self.client.is_connected:  # nats-py would go on waiting.
                pong.cancel()
                raise errors.ConnectionClosedError
            await asyncio.wait([pong], timeout=1)
        if isinstance(pong.exception(), TimeoutError):
            self._missed_pongs_s.append(time.monotonic())
        await pong

    def take_denial(self) -> str:
        """Return the explanation of a missing right that the server has reported meanwhile, or ""."""
        if self._last_error is not None and _DENIAL.search(str(self._last_error)):
            return self.explain(self._last_error)
        return ""

    async def find_stream(self, topics: Sequence[str], *, takes_all: bool) -> StreamConfig:
        """Return the one stream for these topic filters. With `takes_all`, a part of them is not enough."""
        subjects = subjects_for(topics)
        names = await self._streams_for(subjects)
        if not names:
            found = f"no stream takes {', '.join(subjects)}"
            meant = [meant_filter(topic) for topic in topics]
            if meant != list(topics) and (
                any(map(has_wildcard, topics)) or await self._streams_for(subjects_for(meant))
            ):
                raise BridgeError(f"{found}; write {topic_options(meant)}")
            name = re.sub("[^A-Z0-9]", "_", subjects[0].partition(".")[0].upper())
            replicas = " --replicas 3" if len(self._hosts) >= 3 else ""
            command = f"nats stream add {name} {_option(subjects)} --discard new{replicas} --defaults"
            raise BridgeError(f"{found}; create one with:\n{command}")
        if len(names) > 1:
            raise BridgeError(
                f"the topics are in the streams {', '.join(sorted(names))}; run a bridge for each"
            )
        self._stream = names.pop()
        stream = (await self.client.jetstream(timeout=ANSWER_S).stream_info(self._stream)).config
        held = stream.subjects or []
        missing = [subject for subject in subjects if not any(covers(each, subject) for each in held)]
        if takes_all and missing:
            kept = [each for each in held if not any(covers(subject, each) for subject in missing)]
            fix = topic_options(narrowed(topics, held))
            raise BridgeError(
                f"the stream {stream.name} does not take {', '.join(missing)}; write {fix}, or type:\n"
                f"nats stream edit {shlex.quote(stream.name or '')} {_option([*kept, *missing])}"
            )
        if takes_all and stream.no_ack:
            raise BridgeError(f"the stream {stream.name} acknowledges nothing; turn off its no_ack")
        return stream

    def explain(self, error: Exception, published: Iterable[str] = ()) -> str:
        """Return the cause of an error in `TROUBLE`, and the fix if there is one.

        `published` has the subjects of the records that have got no answer.
        """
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
            if isinstance(self._servers.secret, Creds):
                return "it has refused the .creds file; check that it is for this server, and still valid"
            return f"it has refused the login; {LOGIN}"
        if denial := _DENIAL.search(text):
            verb = "publish" if denial[1] == "publish" else "subscribe"
            subject = self._spelling_of(denial[2], published)
            return f"the bridge's user may not {verb} to {subject}; allow that in NATS"
        return text

    def _spelling_of(self, denied: str, published: Iterable[str]) -> str:
        """Return the right for a denied subject, which the server has quoted and nats-py has lowered."""
        denied = re.sub(r'\\(["\\])', r"\1", denied)
        for right in [*published, *(each.format(stream=self._stream) for each in _RIGHTS)]:
            if covers(right.lower(), denied):
                return right
        return f"{denied} (shown in lower case)"

    async def _streams_for(self, subjects: Sequence[str]) -> set[str]:
        jetstream = self.client.jetstream(timeout=ANSWER_S)
        names = set[str]()
        for subject in subjects:
            with suppress(NotFoundError):
                names.add(await jetstream.find_stream_name_by_subject(subject))
        return names

    async def _connect(self, host: str) -> None:
        _, tls, user, secret = self._servers
        login: dict[str, Any]
        if isinstance(secret, Creds):
            login = {"user_jwt_cb": secret.jwt.encode, "signature_cb": secret.sign}
        elif user:
            login = {"user": user, "password": secret}
        else:
            login = {"token": secret or None}
        self.client = _Client()
        await self.client.connect(
            f"nats://{host}",
            name="dayfly bridge",
            tls=tls,
            **login,
            error_cb=self._note_error,
            connect_timeout=ANSWER_S,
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
