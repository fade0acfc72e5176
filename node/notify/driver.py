"""The trio driver of `Forwarder`."""

from collections.abc import Callable, Sequence

import structlog
import trio

from cluster.pacing import LogLimit
from cluster.protocol.engine_io import Now
from cluster.service import ClusterService
from eventbus import Event, EventBus, RecordStored, Wakeup
from node.delivery.failure import Failure
from node.notify.forwarder import Forwarder, is_away
from node.notify.line import Job, Line, Parts, Surroundings
from node.notify.message import Message, name_only

_log = structlog.get_logger("dayfly.node")

# A stopping node waits so long for its open requests, or the next sender would repeat them.
FINISH_S = 1.0


def url_error(url: str) -> str:
    """Runs when a rule arrives. So the senders are loaded long before an alert, and only with a rule."""
    try:
        from node.notify import destinations
    except (ImportError, OSError):  # no file descriptors, or an upgrade under the running node
        return ""  # each request imports again, and reports its failure
    return destinations.url_error(url)


async def finish(forwarder: Forwarder) -> None:
    """Call this before the node says goodbye."""
    forwarder.is_stopping = True
    with trio.move_on_after(FINISH_S):
        while any(line.is_busy for line in forwarder.lines.values()):  # noqa: ASYNC110 - once, at the stop
            await trio.sleep(0.02)


async def _send(parts: Parts, line: Line, message: Message, connect_s: float, wall_ms: int) -> Failure | None:
    """The time is fixed, because the node's clock needs the event loop, and a request runs in a thread."""
    try:
        from node.notify import destinations

        return await destinations.send(
            line.rule,
            message,
            cluster=parts.cluster,
            ttl_ms=parts.ttl_ms,
            wall_ms=lambda: wall_ms,
            connect_s=connect_s,
        )
    except Exception as error:  # its text may have the URL
        return Failure(f"internal error ({type(error).__name__})", away=True)


async def run_forwarder(
    forwarder: Forwarder, cluster: ClusterService, bus: EventBus, clock: Callable[[], Now]
) -> None:
    """Run until cancelled. Without rules it sleeps."""
    parts, wakeup, limit, expired = forwarder.parts, Wakeup(), LogLimit(), dict[str, int]()

    def on_events(events: Sequence[Event]) -> None:
        if forwarder.lines and any(
            type(e) is not RecordStored or forwarder.is_news(e.record) for e in events
        ):
            wakeup.notify()

    def follow(_: object = None) -> None:
        forwarder.follow(has_key=bool(cluster.security.accepted))
        wakeup.notify()

    async def carry_out(line: Line, job: Job) -> None:
        refusal = await _send(parts, line, job.message, job.connect_s, clock().wall_ms)
        # A program would take a stand-in for the record, so a webhook's record goes on waiting.
        if refusal is not None and refusal.final and not line.rule.is_webhook:
            if limit.allows(clock().s, f"{line.key} text"):
                _log.warning("a text was refused", rule=line.rule.name, id=job.message.id, why=refusal.reason)
            refusal = await _send(parts, line, name_only(job.message), job.connect_s, clock().wall_ms)
        if refusal is not None and limit.allows(clock().s, line.key):
            _log.warning("cannot forward alerts", rule=line.rule.name, reason=refusal.reason)
        line.done(job, refusal, clock())
        wakeup.notify()

    bus.listen(on_events)
    cluster.registry.listeners.append(follow)
    follow()
    async with trio.open_nursery() as nursery:
        while True:
            with trio.move_on_after(forwarder.wait_s(clock())):
                await wakeup.take()
            if cluster.is_leaving:  # the links end because this node stops
                return
            if not forwarder.lines:
                continue
            now, away = clock(), is_away(cluster.registry.machines)
            around = Surroundings(cluster.contacts(now), cluster.reached(), cluster.ready, away)
            jobs, probe = forwarder.tick(around, now)
            for line, job in jobs:
                nursery.start_soon(carry_out, line, job)
            if probe:
                cluster.feed(probe)
            for key, line in forwarder.lines.items():
                if (count := line.backlog.expired - expired.get(key, 0)) and limit.allows(
                    now.s, f"{key} lost"
                ):
                    expired[key] = line.backlog.expired
                    _log.error("records expired before they were forwarded", rule=line.rule.name, count=count)
