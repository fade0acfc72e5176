"""Wake iPhones: send ntfy's poll request to an upstream server for each message that this node took.

The request holds the message's id and the SHA-256 of the topic's URL. The phone fetches the text itself.
No single node takes the message of a plan, so there the nodes take turns, and the first claims the request.
"""

import http.client
import ssl
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import closing
from hashlib import sha256
from typing import Final, NamedTuple
from urllib.parse import urlsplit

import structlog
import trio

from api.access.topics import FILE_ROUTES, WITHOUT_V1, is_name
from api.ntfy.message_id import id_of
from api.ntfy.posting import BINARY
from api.statistics import UpstreamStatistics
from eventbus import Event, RecordStored, Wakeup
from node.client.connection import http_connection
from node.node import Node
from node.version import VERSION
from validator import Record

# Topics take turns, so that a flood in one delays no other.
TOPICS_WAITING_MAX: Final = 1_000
REQUESTS_PER_TOPIC_MAX: Final = 100

REQUEST_S: Final = 10.0

# Before each repetition. They also slow down a node that is over the upstream's rate limit.
PAUSES_S: Final = (1.0, 5.0, 25.0)

# Time for a claim to reach the next node. Later nodes share the last turn.
TURN_S: Final = 0.3
TURNS_MAX: Final = 10

# A node that catches up wakes nobody for older messages of plans.
PLANNED_AGE_MS_MAX: Final = 3_600_000

# How long a stopping node goes on sending.
_DRAIN_S: Final = 1.0

_LOG_EVERY_S: Final = 60.0

_log = structlog.get_logger("dayfly.api")


class _Failed(NamedTuple):
    why: str
    repeatable: bool


class Upstream:
    """`is_ntfy_path` says whether a path such as `/alerts` belongs to ntfy's API."""

    def __init__(self, node: Node, is_ntfy_path: Callable[[str], bool]) -> None:
        config = node.config
        self.statistics = UpstreamStatistics(config.ntfy_upstream)
        self._url = urlsplit(config.ntfy_upstream)
        self._phone_urls = tuple(dict.fromkeys(filter(None, config.ntfy_phone_url))) or (config.public_url,)
        self._headers = {"user-agent": f"dayfly/{VERSION}"}
        self.use_token(config.ntfy_upstream_token)
        self._is_ntfy_path = is_ntfy_path
        self._waiting: dict[str, deque[str]] = {}  # message ids, by the topic's URL
        self._wakeup = Wakeup()
        self._node = node
        self._unclaimed: list[Record] = []
        self._to_claim = Wakeup()
        self._threads = trio.CapacityLimiter(4)  # an abandoned thread counts until it ends
        self._logged_s: dict[str, float] = {}
        node.bus.listen(self._on_events)

    def use_token(self, token: str) -> None:
        if token:
            self._headers["authorization"] = f"Bearer {token}"

    async def run(self, stopped: trio.Event) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._send_all)
            nursery.start_soon(self._claim_all, nursery)
            await stopped.wait()
            with trio.move_on_after(_DRAIN_S):
                while self.statistics.waiting:  # noqa: ASYNC110 - once, at the stop
                    await trio.sleep(0.02)
            nursery.cancel_scope.cancel()
        if unsent := self.statistics.waiting:
            _log.warning("the node stops before it has sent all poll requests for iPhones", unsent=unsent)

    def _on_events(self, events: Sequence[Event]) -> None:
        for event in events:
            if type(event) is not RecordStored or event.record.is_tombstone:
                continue
            record = event.record
            if event.source and not self._is_recent_from_plan(record):
                continue
            topic = record.id.rpartition("/")[0]
            if not is_name(topic) or topic in FILE_ROUTES or topic in WITHOUT_V1:
                continue
            attributes = record.attributes
            # ntfy skips all of UnifiedPush, but a record shows that only if it is binary.
            is_silent = attributes.get("ends") in ("clear", "delete") or attributes.get("type") == BINARY
            if is_silent or not self._is_ntfy_path(f"/{topic}"):
                continue
            if "planned" in attributes:
                self._unclaimed.append(record)
                self.statistics.waiting += 1
                self._to_claim.notify()
            else:
                for url in self._phone_urls:
                    self._add(url, record)

    def _is_recent_from_plan(self, record: Record) -> bool:
        is_planned = "planned: " in record.label and "planned" in record.attributes
        return is_planned and record.time_stamp > self._node.wall_ms() - PLANNED_AGE_MS_MAX

    async def _claim_all(self, nursery: trio.Nursery) -> None:
        while True:
            await self._to_claim.take()
            while not self._node.cluster.ready:  # noqa: ASYNC110 - only at the start, when claims are on their way
                await trio.sleep(TURN_S)
            records, self._unclaimed = self._unclaimed, []
            nursery.start_soon(self._claim, records)

    async def _claim(self, records: list[Record]) -> None:
        node = self._node
        turn = 1 + sum(peer < node.id for peer in node.cluster.links)
        await trio.sleep(min(turn, TURNS_MAX) * TURN_S)
        for record in records:
            for url in self._phone_urls:
                if node.plans.claim(record, url):
                    self._add(url, record)
            self.statistics.waiting -= 1
            await trio.lowlevel.checkpoint()

    def _add(self, phone_url: str, record: Record) -> None:
        topic_url = f"{phone_url}/{record.id.rpartition('/')[0]}"
        ids = self._waiting.get(topic_url)
        if ids is None and len(self._waiting) < TOPICS_WAITING_MAX:
            ids = self._waiting[topic_url] = deque(maxlen=REQUESTS_PER_TOPIC_MAX)
        if ids is None or len(ids) == REQUESTS_PER_TOPIC_MAX:
            self.statistics.dropped += 1
            self._warn("dropped a poll request for iPhones", "too many wait for the upstream")
        else:
            self.statistics.waiting += 1
        if ids is not None:
            ids.append(id_of(record.id, record.time_stamp, record.digest.hex()))
            self._wakeup.notify()

    async def _send_all(self) -> None:
        while True:
            await self._wakeup.take()
            while self._waiting:
                topic_url = next(iter(self._waiting))
                ids = self._waiting.pop(topic_url)
                message_id = ids.popleft()
                if ids:
                    self._waiting[topic_url] = ids
                await self._send(f"/{sha256(topic_url.encode()).hexdigest()}", message_id)
                self.statistics.waiting -= 1

    async def _send(self, path: str, message_id: str) -> None:
        counts = self.statistics
        for pause_s in (*PAUSES_S, None):
            failure: _Failed | None = _Failed(f"no answer for {REQUEST_S:.0f} s", repeatable=True)
            with trio.move_on_after(REQUEST_S):
                failure = await trio.to_thread.run_sync(
                    self._ask, path, message_id, abandon_on_cancel=True, limiter=self._threads
                )
            if failure is None:
                if counts.error:
                    _log.info("the upstream takes poll requests again", upstream=counts.url)
                counts.sent, counts.error = counts.sent + 1, ""
                return
            counts.error = failure.why
            self._warn("cannot wake iPhones through the upstream", counts.error)
            if pause_s is None or not failure.repeatable:
                break
            await trio.sleep(pause_s)
        counts.failed += 1

    def _ask(self, path: str, message_id: str) -> _Failed | None:
        """Blocks. Redirects are not followed, because of the token."""
        try:
            with closing(http_connection(self._url, 2 * REQUEST_S)) as connection:
                connection.request("POST", path, b"", {**self._headers, "x-poll-id": message_id})
                with connection.getresponse() as response:
                    status, body = response.status, response.read(4_096)
        except ssl.SSLCertVerificationError as error:
            return _Failed(f"its certificate is not trusted ({error.verify_message})", repeatable=False)
        except (OSError, ValueError, http.client.HTTPException) as error:
            return _Failed(getattr(error, "strerror", None) or "no valid answer", repeatable=True)
        if status != 200:
            words = f"it answered {status} {http.client.responses.get(status, '')}".strip()
            return _Failed(words, repeatable=status == 429 or status >= 500)
        if b"poll_request" not in body:
            return _Failed("it answered 200, but not as an ntfy server does", repeatable=False)
        return None

    def _warn(self, what: str, why: str) -> None:
        now_s = trio.current_time()
        if what not in self._logged_s or now_s >= self._logged_s[what] + _LOG_EVERY_S:
            self._logged_s[what] = now_s
            _log.warning(what, upstream=self.statistics.url, reason=why)
