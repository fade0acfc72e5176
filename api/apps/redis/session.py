"""The commands of one Redis client, and the delivery of records to its subscriptions."""

from base64 import b64encode
from collections import Counter
from collections.abc import AsyncGenerator, Iterator
from contextlib import ExitStack
from itertools import chain, groupby
from typing import Final

import trio

from api.access.grant import Grant
from api.access.rules import Access
from api.apps.redis.channels import SubscriberCounts, Subscriptions, matches, prefix_of
from api.apps.redis.chunks import ChunkReader, Payload
from api.apps.redis.messages import posted_of
from api.apps.redis.resp import (
    COMMAND_BYTES_MAX,
    OK,
    RespError,
    Value,
    Words,
    array,
    error,
    push,
    push_head,
    value,
)
from api.errors import Problem
from api.feeds.feed import CHUNK_RECORDS, FEED_CHUNK_BYTES
from api.feeds.hub import Feeds, Reader
from api.publish import Publisher, ReceiptView
from node.apps.time_slices import TimeSlices
from node.names.new_id import new_ids
from node.version import VERSION
from validator import ID_BYTES_MAX
from validator.series import is_readable

# Clients decide by this which commands they may send.
REDIS_VERSION: Final = "6.2.0"

# The command size for clients without write access, so that they cannot use up the node's memory.
READER_BYTES_MAX: Final = 32 * 1024

# A connection lets other tasks run after this long. It is short, because many can be busy at once.
TURN_S: Final = 0.002

_INFO = f"redis_version:{REDIS_VERSION}\r\ndayfly_version:{VERSION}\r\nloading:0\r\nrole:master\r\n"
# As in Redis, the reply to these follows every message that was published before.
_AFTER_MESSAGES = (b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"PING", b"QUIT")
# Clients try these when they connect, and go on without them. So their refusal is not logged.
_PROBES = (b"CLIENT", b"COMMAND")

_QUEUED = b"+QUEUED\r\n"
# Python needs this much for the objects of a queued command.
_QUEUED_BYTES = 200
_BAD_QUEUE = "nothing was published: only PUBLISH can follow MULTI, with 1 MiB in all"

_NO_AUTH = error("Authentication required; send AUTH with a token or password of this node", "NOAUTH")
# Laravel broadcasts through a script, and its client phpredis raises no exception for an `ERR`.
_NO_SCRIPTS = error("this is Dayfly, which runs no scripts; use PUBLISH, or a real Redis", "NOPERM")


class RedisSession:
    """The state of one connection. `reader` is None until the first subscription; QUIT sets `ended`.

    The connection must run in the scope `granted`, which is cancelled when its token stops being valid.
    """

    def __init__(
        self, feeds: Feeds, access: Access, subscribers: SubscriberCounts, chunks: ChunkReader, address: str
    ) -> None:
        self.reader: Reader | None = None
        self.ended = False
        self._feeds = feeds
        self._access = access
        self._subscribers = subscribers
        self._chunks = chunks
        self.address = address
        # Redis clients do not retry after an error.
        self._publisher = Publisher(feeds.node, access, address, throttle=True)
        self._subscriptions = Subscriptions(subscribers, address)
        self._seq = 0  # of the last record read
        self._protocol = 2
        self._ids = new_ids(feeds.node.wall_ms)
        self.granted = trio.CancelScope()
        self._tie = ExitStack()
        self._use(access.anonymous)
        self._queue_refused = False
        self._queued: list[Words] | None = None  # between MULTI and EXEC
        self._queued_bytes = 0

    @property
    def has_access(self) -> bool:
        return self._may_read or self._may_post or not self._grant.is_anonymous

    def _use(self, grant: Grant) -> None:
        self._grant, self._may_read, self._may_post = grant, bool(grant.read), bool(grant.post)
        self._publisher.grant = grant
        self._tie.close()
        self._tie.enter_context(self._access.grant_watcher.tie(grant, self.granted))

    def held_bytes(self, unparsed: int) -> int:
        """Return how many bytes are buffered for this client: `unparsed` input, plus queued commands.

        Raises RespError if `unparsed` exceeds `READER_BYTES_MAX` and the client has no write access.
        """
        if unparsed > READER_BYTES_MAX and not self._may_post:
            raise RespError(f"too-large a command of over {READER_BYTES_MAX} bytes needs the write token")
        return unparsed + (0 if self._queued is None else self._queued_bytes)

    def close(self, *, cut: bool) -> None:
        """`cut`: the client was disconnected for reading too slowly."""
        self._tie.close()
        self._subscriptions.clear()
        if self.reader is not None:
            self.reader.close(cut_at="" if cut else None)

    def logged(self, reply: bytes) -> bytes:
        """Return the reply, and log it now and then if it is an error."""
        if reply.startswith(b"-"):
            reason = reply[1:].partition(b"\r\n")[0].decode()
            self._access.note_refused_command(reason, self.address, trio.current_time())
        return reply

    # --- commands ---------------------------------------------------------------------------------------

    async def answers(self, commands: list[Words]) -> AsyncGenerator[bytes]:
        """Run commands in order, and yield the replies. Raises RespError."""
        for publishes, group in groupby(filter(None, commands), _is_publish):
            if publishes:
                if self._queued is None:
                    yield await self._publish(list(group))  # together, so that they share a write to the disk
                else:
                    yield self._queue(self._queued, list(group))
                continue
            for name, *rest in group:
                words = [name.upper(), *rest]
                # Until it is ready, the node is catching up on old records, which are not new messages.
                while words[0] in (b"SUBSCRIBE", b"PSUBSCRIBE") and not self._feeds.node.ready:  # noqa: ASYNC110 - there is no event for this
                    await trio.sleep(0.05)
                if self._queued is not None:
                    yield self.logged(await self._end_queue(self._queued, words))
                elif words[0] == b"PUBSUB":
                    for part in await self._pubsub(rest):
                        yield self.logged(part)
                elif words[0] in _AFTER_MESSAGES and self._subscriptions and self.is_behind:
                    # The command takes effect first, so that nobody counts a message that will not come.
                    before, last_seq = self._subscriptions.snapshot(), self._feeds.node.store_statistics().seq
                    answer = self._answer(words)
                    while self._seq < last_seq:
                        for message in self._messages(before, last_seq)[1]:
                            yield message
                        await trio.lowlevel.checkpoint()
                    yield answer
                elif words[0] in _PROBES:
                    yield self._answer(words)
                else:
                    yield self.logged(self._answer(words))
                if self.ended:
                    return

    def _answer(self, words: Words) -> bytes:
        match words:
            case [b"AUTH", *login] if 1 <= len(login) <= 2:
                return self._log_in(login)
            case [b"HELLO", *options]:
                return self._hello(options)
            case [b"QUIT"]:
                self.ended = True
                self._subscriptions.clear()
                return OK
            case _ if not self.has_access:
                return _NO_AUTH
            case [b"SUBSCRIBE" | b"PSUBSCRIBE" as kind, *names] if names:
                return self._subscribe(kind, names)
            case [b"UNSUBSCRIBE" | b"PUNSUBSCRIBE" as kind, *names]:
                return self._unsubscribe(kind, names)
            case [b"PING", *text] if self._subscriptions and self._protocol == 2:
                return array(["pong", b"".join(text)])
            case [b"PING"]:
                return b"+PONG\r\n"
            case [b"PING" | b"ECHO", echo]:
                return value(echo)
            case [b"INFO", *_]:
                return value(_INFO)
            case [b"CLIENT", setting, *_] if setting.upper() in (b"SETNAME", b"SETINFO"):
                return OK
            case [b"SELECT", _]:  # in Redis, too, all databases have the same channels
                return OK
            case [b"EVAL" | b"EVALSHA", *_]:
                return _NO_SCRIPTS
            case [b"MULTI"] if not self._may_post:
                return self._lacks("post")
            case [b"MULTI"]:
                self._queued, self._queued_bytes, self._queue_refused = [], 0, False
                return OK
            case [b"PUBLISH" | b"SUBSCRIBE" | b"PSUBSCRIBE" | b"AUTH" | b"ECHO" | b"PING" as name, *_]:
                return error(f"wrong number of arguments for '{name.decode().lower()}' command")
            case _:
                shown = words[0][:32].decode(errors="replace")
                return error(f"unknown command {shown!r}; this is Dayfly: publish and subscribe only")

    async def _pubsub(self, words: Words) -> Iterator[bytes]:
        """Answer in parts, because a node can have hundreds of thousands of channels."""
        if not self._may_read:
            return iter([self._lacks("read")])
        channels = self._subscribers.channels
        match [b"".join(words[:1]).upper(), *words[1:]]:
            case [b"NUMSUB", *names]:
                counts = [item for name in names for item in (name, channels[name])]
                answer = self._refuse_reading(names, is_pattern=False) or array(counts)
            case [b"NUMPAT"] if not self._grant.reads_everything:
                answer = _denied(self._grant.refusal("read everything", "read", self._grant.read))
            case [b"NUMPAT"]:
                answer = value(len(self._subscribers.patterns))
            case [b"CHANNELS", pattern] if len(pattern) > ID_BYTES_MAX:
                answer = error(f"too-large a pattern can have at most {ID_BYTES_MAX} bytes")
            case [b"CHANNELS", *patterns] if len(patterns) <= 1:
                found: Words = []
                for number, name in enumerate(list(channels)):
                    may_read = self._grant.may_read(prefix_of(name, is_pattern=False))
                    if may_read and (not patterns or matches(patterns[0], name)):
                        found.append(name)
                    if number % CHUNK_RECORDS == 0:
                        await trio.lowlevel.checkpoint()
                return chain([b"*%d\r\n" % len(found)], map(value, found))
            case _:
                answer = error(
                    "write PUBSUB CHANNELS [pattern], PUBSUB NUMSUB [channel ...] or PUBSUB NUMPAT"
                )
        return iter([answer])

    def _log_in(self, login: Words) -> bytes:
        is_named = len(login) == 2 and login[0] != b"default"
        user = login[0] if is_named else self._access.credentials.user.encode()
        authorization = b"Basic " + b64encode(user + b":" + login[-1])
        grant = self._access.authenticate(authorization, self.address, trio.current_time())
        if isinstance(grant, Problem):  # clients try again after LOADING
            return error(grant.detail, "LOADING" if grant.code == "catching-up" else "WRONGPASS")
        self._use(grant)
        return OK

    def _lacks(self, right: str) -> bytes:
        return _denied(self._grant.refusal(right, right)) if self._grant.name else _NO_AUTH

    def _refuse_posting(self, channel: bytes) -> bytes:
        """Return the error, or no bytes if the client may publish there."""
        try:
            self._grant.require_post(prefix_of(channel, is_pattern=False))
        except Problem as problem:
            return _denied(problem)
        return b""

    def _refuse_reading(self, names: Words, is_pattern: bool) -> bytes:
        """Like `_refuse_posting`. A pattern needs only one channel that is readable, and gets only those."""
        try:
            for name in names:
                if is_pattern:
                    self._grant.require_narrowed((prefix_of(name, is_pattern),))
                else:
                    self._grant.require_read(prefix_of(name, is_pattern))
        except Problem as problem:
            return _denied(problem)
        return b""

    def _hello(self, options: Words) -> bytes:
        if options and options[0] not in (b"2", b"3"):
            return error("unsupported protocol version; use 2 or 3", "NOPROTO")
        for offset in (1, 3):  # before or after SETNAME
            match options[offset : offset + 3]:
                case [word, user, password] if word.upper() == b"AUTH":
                    if (answer := self._log_in([user, password])) != OK:
                        return answer
                    break
                case _:
                    pass
        if not self.has_access:
            return _NO_AUTH
        self._protocol = int(options[0]) if options else self._protocol
        about: dict[str, Value] = {"server": "dayfly", "version": REDIS_VERSION, "proto": self._protocol}
        about |= {"id": 1, "mode": "standalone", "role": "master"}
        pairs = [value(name) + value(item) for name, item in about.items()] + [value("modules") + array([])]
        head = b"%%%d\r\n" % len(pairs) if self._protocol == 3 else b"*%d\r\n" % (2 * len(pairs))
        return head + b"".join(pairs)

    # The pipelines of redis-py use MULTI and EXEC by default.
    def _queue(self, queued: list[Words], commands: list[Words]) -> bytes:
        """Queue `PUBLISH` commands, and return their replies."""
        self._queued_bytes += sum(map(len, chain.from_iterable(commands))) + _QUEUED_BYTES * len(commands)
        if self._queued_bytes > COMMAND_BYTES_MAX:
            raise RespError(_BAD_QUEUE)
        queued += commands
        channels = [channel for _, channel, _ in commands]
        refusals = {channel: self._refuse_posting(channel) for channel in set(channels)}
        if not any(refusals.values()):
            return _QUEUED * len(commands)
        self._queue_refused = True
        return b"".join(self.logged(refusals[channel] or _QUEUED) for channel in channels)

    async def _end_queue(self, queued: list[Words], words: Words) -> bytes:
        if words not in ([b"EXEC"], [b"DISCARD"]):
            raise RespError(_BAD_QUEUE)
        self._queued = None
        if words == [b"DISCARD"]:
            return OK
        if self._queue_refused:
            return error("nothing was published, because a command was refused", "EXECABORT")
        return b"*%d\r\n" % len(queued) + await self._publish(queued)

    async def _publish(self, commands: list[Words]) -> bytes:
        if not (self._may_post or self._grant.name):
            refusal = error("publishing needs AUTH with the write token or password", "NOAUTH")
            return self.logged(refusal) * len(commands)
        ttl_s = self._feeds.node.config.redis_ttl_s
        posts = [posted_of(channel, next(self._ids), text, ttl_s) for _, channel, text in commands]
        # A client that subscribes while the disk is written gets none of these, so it must not count.
        channels = {channel for _, channel, _ in commands}
        before = await self._receivers(channels)
        views = await self._publisher.post(posts)
        after = await self._receivers({channel for channel, count in before.items() if count})
        counts = {channel: value(min(before[channel], after[channel])) for channel in channels}
        return b"".join(
            self.logged(_error_of(view)) if view.code else counts[channel]
            for view, (_, channel, _) in zip(views, commands, strict=True)
        )

    async def _receivers(self, channels: set[bytes]) -> Counter[bytes]:
        counts, slices = Counter[bytes](), TimeSlices(TURN_S)
        for channel in channels:
            if len(channel) <= ID_BYTES_MAX:  # a longer one is refused, and would be slow to match
                counts[channel] = self._subscribers.receivers(channel)
            await slices.checkpoint()
        return counts

    def _subscribe(self, kind: bytes, names: Words) -> bytes:
        if not self._may_read:
            return self._lacks("read")
        is_pattern, newest = kind.startswith(b"P"), self._feeds.node.store_statistics().seq
        if refused := self._refuse_reading(names, is_pattern):
            return refused
        try:
            self._feeds.check_prefixes(self._subscriptions.check(names, is_pattern), self.address)
            if self.reader is None:
                self.reader = self._feeds.open("redis", self.address)
                self._seq = newest
                self._subscriptions.watch = self.reader.watch(())
        except Problem as problem:
            return error(f"{problem.code} {problem.detail}")
        answers: list[bytes] = []
        for name in names:
            self._subscriptions.add(name, is_pattern, newest)
            answers.append(self._push(kind.lower(), name, len(self._subscriptions)))
        return b"".join(answers)

    def _unsubscribe(self, kind: bytes, names: Words) -> bytes:
        is_pattern, answers = kind.startswith(b"P"), list[bytes]()
        for name in names or self._subscriptions.names(is_pattern):
            self._subscriptions.remove(name, is_pattern)
            answers.append(self._push(kind.lower(), name, len(self._subscriptions)))
        return b"".join(answers) or self._push(kind.lower(), None, len(self._subscriptions))

    # --- messages ---------------------------------------------------------------------------------------

    @property
    def is_behind(self) -> bool:
        """Whether `messages` has records to read. Skips those that concern no subscription."""
        if (watch := self._subscriptions.watch) is None:
            return False
        self._seq = max(self._seq, watch.passed[0])
        if self._seq >= self._feeds.node.store_statistics().seq:
            watch.rest()
        return not watch.is_resting

    # One record can be a message for many patterns, so each message is made only when it is sent.
    def messages(self) -> tuple[int, Iterator[bytes]]:
        """Read the next few records, and return the size of the matching texts and their messages."""
        return self._messages(self._subscriptions, self._feeds.node.store_statistics().seq)

    def _messages(self, subscriptions: Subscriptions, last_seq: int) -> tuple[int, Iterator[bytes]]:
        # Each chunk costs a lookup per prefix, which pays off only if the chunk has more records than that.
        watched = subscriptions.watch.prefixes if subscriptions.watch else {}
        prefixes = tuple(watched) if len(watched) < min(last_seq - self._seq, CHUNK_RECORDS) else ()
        arrived = [each for each in self._chunks.after(self._seq, prefixes) if each[0] <= last_seq]
        if not arrived:  # the rest has expired, or is of other topics
            self._seq = last_seq
        found: list[tuple[bytes, Payload]] = []
        heads: dict[str, list[tuple[int, bytes]]] = {}  # A burst has few channels, so each is matched once.
        reads_all = self._grant.reads_everything
        size, end_s = 0, trio.current_time() + TURN_S
        for seq, record, prefix in arrived:
            if record is not None and (reads_all or is_readable(record, self._grant.read)):
                if prefix not in heads:
                    if heads and trio.current_time() > end_s:  # Only pattern matching can be slow.
                        break
                    matching = subscriptions.heads(prefix)
                    heads[prefix] = [(n, push_head(head, self._protocol)) for n, head in matching]
                for after_seq, head in heads[prefix]:
                    if after_seq < seq:
                        payload = self._chunks.payload(seq, record)
                        found.append((head, payload))
                        size += payload.size
            self._seq = seq
            if size >= FEED_CHUNK_BYTES:
                break
        if self.reader is not None:
            self.reader.count_sent(len(found))
        return size, (head + payload.encoded() for head, payload in found)

    def _push(self, *items: Value | None) -> bytes:
        return push(items, self._protocol)


def _denied(problem: Problem | ReceiptView) -> bytes:
    return error(problem.detail, "NOPERM" if problem.status == 403 else "NOAUTH")


def _error_of(view: ReceiptView) -> bytes:
    return (
        _denied(view) if view.code in ("forbidden", "auth-required") else error(f"{view.code} {view.detail}")
    )


def _is_publish(words: Words) -> bool:
    return len(words) == 3 and words[0].upper() == b"PUBLISH"
