"""The queues in RabbitMQ.

Only the thread of `serve` uses the connection, so heartbeats go on while the messages' threads copy. A
message is acknowledged after the broker has confirmed its result. When the connection or the consumer's
channel ends, all messages in hand return to the queue and begin again.

A consumer's prefetch count cannot change, and without a consumer the broker may delete the queue. So one
consumer stays, with a prefetch count of 1, and further messages are pulled with `basic.get` as `pace` allows.
That happens only while the consumer has a message, so a spare command respects a single active consumer. If a
queue refuses `basic.get`, as a quorum queue with a single active consumer does, the consumer takes them all.
A stream refuses it too, and redelivers nothing. So that consumer begins at the offset of the first message.

A quorum queue drops a message that has returned too often. Two rules keep waiting from causing that:

- The command never ends the consumer's channel in order to wait. It publishes and declares on other channels,
  because a refusal can close a channel. It repeats a refused result, and outwaits an alarm of the broker.
- The broker still ends that channel after each `consumer_timeout`. So a message that has often returned is
  renewed: a copy goes to the queue's end, and the original is acknowledged once the copy is confirmed.
"""

import threading
import time
from collections.abc import Callable, Generator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from queue import SimpleQueue
from typing import Any, Final, NoReturn

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.adapters.utils.connection_workflow import AMQPConnectorException
from pika.exceptions import AMQPError, ChannelClosedByBroker, NackError, UnroutableError

from cluster.pacing import LogLimit, backoff_s
from dayfly.bridges.encoder.job import Encoder
from dayfly.bridges.encoder.messages import Outcome
from dayfly.bridges.encoder.pace import IN_HAND_MAX, Message, needs_renewal, wants_more

# A broker that is short of memory or disk space blocks publishers. After this long, the log says so.
_BLOCKED_S: Final = 60

_PAUSES_S: Final = (0.5, 15.0)
_TICK_S: Final = 0.1
_EMPTY_PAUSE_S: Final = 0.5
_SAVED: Final = pika.BasicProperties(content_type="application/json", delivery_mode=2)
_ACCESS_REFUSED: Final = 403
_RESOURCE_LOCKED: Final = 405

# After these, the connection and its other channels go on.
_REFUSALS: Final = (NackError, UnroutableError, ChannelClosedByBroker)


@dataclass
class _Answer:
    """The outcome of a message, until the broker has confirmed it.

    Attributes:
        unconfirmed: the exchange, routing key and body of each message that is still to be published.
        due_s: when to try next, after so many `refusals`.
    """

    tag: int
    sentence: str
    unconfirmed: list[tuple[str, str, bytes]]
    refusals: int = 0
    due_s: float = 0.0
    acknowledged: threading.Event = field(default_factory=threading.Event)


class QueueWorker:
    """Has the encoder work on each message of the queue `videos`."""

    def __init__(
        self, parameters: pika.URLParameters, encoder: Encoder, report: Callable[[str], None]
    ) -> None:
        # With pika's own limit, a larger message would end each connection, and so hold up all others.
        with suppress(AttributeError):  # Older releases of pika have no limit.
            parameters.max_inbound_message_body_size = parameters.MAX_INBOUND_MESSAGE_BODY_SIZE_LIMIT
        self._parameters = parameters
        self._address = f"{parameters.host}:{parameters.port}"
        self._encoder = encoder
        self._report = report
        self._log_limit = LogLimit()
        self._has_warned_of_limit = False
        self._can_pull = True
        self._next_consumer_arguments: dict[str, Any] = {}
        self._last_returned: list[Message] = []

    def serve(self) -> NoReturn:
        """Connect, and connect again after each failure."""
        failures = 0
        while True:
            began_s = time.monotonic()
            try:
                with pika.BlockingConnection(self._parameters) as connection:
                    _declare(connection)
                    self._report(f"taking jobs from the queue videos at {self._address}; Ctrl-C stops")
                    self._log_limit = LogLimit()
                    reason = self._consume(connection.channel())
            except (AMQPError, AMQPConnectorException, OSError) as error:
                reason = _explained(error)
            self._say_why(reason)
            failures = 1 if time.monotonic() - began_s > _PAUSES_S[1] else failures + 1
            time.sleep(backoff_s(failures, *_PAUSES_S))

    def _consume(self, channel: BlockingChannel) -> str:
        """Work on messages until a new consumer is needed, and return the reason."""
        returned = threading.Event()
        answers = SimpleQueue[_Answer]()
        in_hand: dict[int, Message] = {}  # by delivery tag
        pushed_tag: int | None = None
        pull_at_s = 0.0

        def take(tag: int | None, properties: pika.BasicProperties, body: bytes) -> None:
            assert tag is not None
            message = Message(body, returns=_returns(properties))
            if not self._renew(channel, tag, properties, message):
                in_hand[tag] = message
                work_args = message, returned, partial(_hand_in, answers, returned, tag, body)
                threading.Thread(target=self._encoder.work, args=work_args, daemon=True).start()

        channel.basic_qos(prefetch_count=1 if self._can_pull else IN_HAND_MAX)
        arguments, self._next_consumer_arguments = self._next_consumer_arguments, {}
        deliveries = channel.consume("videos", arguments=arguments, inactivity_timeout=_TICK_S)
        try:
            for pushed, properties, body in deliveries:
                if pushed is not None and properties is not None and body is not None:
                    offset = (properties.headers or {}).get("x-stream-offset")
                    if self._can_pull and offset is not None:
                        self._can_pull = False
                        self._next_consumer_arguments = {"x-stream-offset": offset}
                        return f"they come from a stream; connecting again to take {IN_HAND_MAX} at once"
                    pushed_tag = pushed.delivery_tag
                    take(pushed_tag, properties, body)
                may_pull = self._can_pull and pushed_tag in in_hand and time.monotonic() >= pull_at_s
                while may_pull and wants_more(in_hand.values()):
                    pulled, properties, body = channel.basic_get("videos")
                    if pulled is None or properties is None or body is None:
                        pull_at_s = time.monotonic() + _EMPTY_PAUSE_S
                        break
                    take(pulled.delivery_tag, properties, body)
                for _ in range(answers.qsize()):
                    waiting = answers.get()
                    if time.monotonic() >= waiting.due_s and self._answer(channel, waiting):
                        del in_hand[waiting.tag]
                    else:
                        answers.put(waiting)
        except ChannelClosedByBroker as refusal:
            if refusal.reply_code == _RESOURCE_LOCKED and pushed_tag is not None:
                self._can_pull = False
                self._report(
                    f"the queue videos refuses basic.get, so the command takes {IN_HAND_MAX} messages at "
                    "once; keep the broker's consumer_timeout above the time of two encodings"
                )
            raise
        finally:
            self._last_returned = list(in_hand.values())
            returned.set()
        return "it has cancelled the consumer: consumer_timeout is over, or the queue is deleted"

    def _renew(
        self, channel: BlockingChannel, tag: int, properties: pika.BasicProperties, message: Message
    ) -> bool:
        """Replace a message by a copy if it has often returned. Return whether that was done."""
        if not needs_renewal(message, self._last_returned):
            return False
        body, returns = message.body, message.returns
        # Other properties could harm the copy: the broker checks `user_id`, and routes by the header `CC`.
        kept = pika.BasicProperties(
            content_type=properties.content_type,
            priority=properties.priority,
            delivery_mode=properties.delivery_mode,
        )
        try:
            self._publish(channel.connection, "", "videos", body, kept)
        except _REFUSALS as refusal:
            if not self._has_warned_of_limit:
                self._has_warned_of_limit = True
                reason = "the queue may be full" if isinstance(refusal, NackError) else _explained(refusal)
                self._report(
                    f"a message has returned {returns} times and cannot be renewed, so the delivery limit of "
                    f"the queue videos still applies, and may drop messages: {reason}"
                )
            return False
        channel.basic_ack(tag)
        self._encoder.note_renewed(body, returns)
        return True

    def _answer(self, channel: BlockingChannel, answer: _Answer) -> bool:
        """Publish an outcome, and acknowledge its message. Return False if the broker has refused."""
        try:
            while answer.unconfirmed:
                self._publish(channel.connection, *answer.unconfirmed[0], _SAVED)
                del answer.unconfirmed[0]
        except _REFUSALS as refusal:
            self._say_why(_explained(refusal))
            answer.refusals += 1
            answer.due_s = time.monotonic() + backoff_s(answer.refusals, *_PAUSES_S)
            if not isinstance(refusal, NackError):
                _declare(channel.connection)
            return False
        channel.basic_ack(answer.tag)
        answer.acknowledged.set()
        self._report(answer.sentence)
        return True

    def _publish(
        self,
        connection: pika.BlockingConnection,
        exchange: str,
        key: str,
        body: bytes,
        properties: pika.BasicProperties,
    ) -> None:
        """Return when the broker has confirmed the message, however long that takes. Raises `_REFUSALS`."""
        ended = threading.Event()

        def explain_delay() -> None:  # pika calls no timer or callback while it waits for a confirmation.
            while not ended.wait(_BLOCKED_S):
                self._say_why("it confirms nothing; it may have an alarm for memory or disk space")

        threading.Thread(target=explain_delay, daemon=True).start()
        try:
            with _own_channel(connection) as channel:
                channel.confirm_delivery()
                # Without `mandatory`, the broker would also confirm a message that reaches no queue.
                channel.basic_publish(exchange, key, body, properties, mandatory=True)
        finally:
            ended.set()

    def _say_why(self, reason: str) -> None:
        if self._log_limit.allows(time.monotonic(), reason):
            self._report(f"messages wait for the broker at {self._address}: {reason}")


def _returns(properties: pika.BasicProperties) -> int:
    """Return how often a message has gone back to its queue. Only a quorum queue counts that."""
    count = (properties.headers or {}).get("x-delivery-count")
    return count if isinstance(count, int) else 0


def _hand_in(
    answers: SimpleQueue[_Answer], returned: threading.Event, tag: int, body: bytes, outcome: Outcome
) -> bool:
    """Pass an outcome to the connection's thread, and wait. Return whether its message was acknowledged."""
    answer = _Answer(tag, outcome.sentence, [("amq.direct", "jobs", outcome.result)])
    if outcome.is_dead:
        # A rejection would lose the message if the queue was made without a dead-letter exchange.
        answer.unconfirmed.insert(0, ("dlx", "", body))
    answers.put(answer)
    while not (answer.acknowledged.wait(_TICK_S) or returned.is_set()):
        pass
    return answer.acknowledged.is_set()


@contextmanager
def _own_channel(connection: pika.BlockingConnection) -> Generator[BlockingChannel]:
    """Provide a channel that the broker may close without harm to the consumer."""
    channel = connection.channel()
    try:
        yield channel
    except ChannelClosedByBroker:
        # pika raises this error once more when it next processes events, which must not be in the consumer.
        with suppress(ChannelClosedByBroker):
            connection.process_data_events()
        raise
    finally:
        if channel.is_open:
            channel.close()


def _declare(connection: pika.BlockingConnection) -> None:
    """Make what is missing of the queues, the exchange and the bindings, as far as the user may.

    The broker refuses to declare an existing queue with other arguments, so each is first only looked up.
    """

    def exists(look_up: Callable[..., object], name: str) -> bool:
        with suppress(ChannelClosedByBroker), _own_channel(connection) as channel:
            look_up(channel, name, passive=True)
            return True
        return False

    def make(request: Callable[..., object], *names: str, **options: object) -> None:
        try:
            with _own_channel(connection) as channel:
                request(channel, *names, **options)
        except ChannelClosedByBroker as refusal:
            # If something is really missing, the consumer or a result will be refused, and say so.
            if refusal.reply_code != _ACCESS_REFUSED:
                raise

    if not exists(BlockingChannel.exchange_declare, "dlx"):
        make(BlockingChannel.exchange_declare, "dlx", "fanout", durable=True)
    for queue, exchange, key in (("videos-result", "amq.direct", "jobs"), ("videos-failed", "dlx", "")):
        if not exists(BlockingChannel.queue_declare, queue):
            make(BlockingChannel.queue_declare, queue, durable=True)
        make(BlockingChannel.queue_bind, queue, exchange, key)
    if not exists(BlockingChannel.queue_declare, "videos"):
        make(
            BlockingChannel.queue_declare, "videos", durable=True, arguments={"x-dead-letter-exchange": "dlx"}
        )


def _explained(error: Exception) -> str:
    if isinstance(error, UnroutableError):
        return (
            "a result has reached no queue; the queues and bindings are made again, if the user may do that"
        )
    if isinstance(error, NackError):
        return "it has refused a result; videos-result or videos-failed may be full"
    # pika wraps the cause of a failed connection twice.
    cause: object = error
    while isinstance(cause, AMQPError | AMQPConnectorException):
        inner = getattr(cause, "exception", None) or next(iter(cause.args), None)
        if not isinstance(inner, Exception):
            break
        cause = inner
    return getattr(cause, "reply_text", "") or str(cause) or repr(cause)
