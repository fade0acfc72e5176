"""`Node` wires together the store, admission, the event bus, the cluster service and files.

The store also holds tombstones and reserved records. `get`, `tombstone`, `listing` and `arrivals` filter
them, so that no route shows one by mistake; the methods of `StoreReplica` do not.

In a running node only this module reads the wall clock. All other code is passed the time or a clock.
"""

import secrets
import socket
import time
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from random import Random

import trio

from cluster.address import format_address
from cluster.broadcast.dissemination import large_among
from cluster.config import ClusterConfig
from cluster.engine.engine import EngineConfig
from cluster.protocol.engine_io import Now
from cluster.service import ClusterService
from cluster.sync.negentropy import fingerprint
from eventbus import EventBus, RecordExpired
from eventbus.log import Logger
from node.admission import Admission, PostedRecord, Submission, is_hidden, is_reserved
from node.admission.custom_validators import CustomValidators
from node.checks.checks import Checks
from node.data.clock_watch import ClockWatch
from node.data.commits import Commits
from node.data.saved_clock import SavedClock
from node.data.saved_name import name_of_host, saved_name
from node.data.saved_peers import SavedPeers
from node.data.saved_registry import SavedRegistry
from node.data.saved_tokens import SavedTokens
from node.files.announcements import Announcements
from node.files.files import Files, files_mode
from node.files.snapshots import Lookups
from node.files.targets.queues import Targets
from node.files.uploads import UPLOAD_KIND, Uploads
from node.loop_lag import LoopLag
from node.media.videos import Videos
from node.members.alarm_parts import alarm_part
from node.members.driver import enrolment_of, run_monitor
from node.members.health import Health
from node.members.health_checks import StoreCheck, clock_finding, disk_finding
from node.members.monitor import Monitor
from node.new_name import new_name
from node.notify.context import NodeContext
from node.notify.driver import run_forwarder, url_error
from node.notify.forwarder import Forwarder
from node.plans.index import PlanIndex
from node.replica import StoreReplica
from node.scheduling.driver import run_scheduler
from node.scheduling.planner import Planner
from node.scheduling.scheduler import Scheduler
from node.schema.node import JournalView
from node.series.values import Values
from node.settings.config import Config
from node.settings.signing_keys import read_signature
from node.spare_file import SpareFile
from node.version import VERSION
from node.waiting import Waiters
from storage import Kind, Store, StoreLimits, StoreStatistics, candidates_of, durability_of, open_store
from storage.files import BlobStore
from validator import Record, Validator, Verdict, default_chain, key_bound
from validator.series_note import SeriesNote, note_id, read_note

_log = Logger("dayfly.node")

# Expired records deleted between two checkpoints: about 2 ms of work.
SWEEP_RECORDS = 250

# Bounds the delay when the wall clock jumps forward.
SWEEP_S_MAX = 5.0


def system_clock() -> Now:
    return Now(trio.current_time(), _wall_ms())


def system_wall_ms() -> int:
    """Return the wall clock for commands, which lack the event loop that `system_clock` needs."""
    return _wall_ms()


def _wall_ms() -> int:
    return time.time_ns() // 1_000_000


class Node(StoreReplica):
    """One member of the cluster. Raises KeyFileError if a key file is unusable.

    Args:
        store: None for a store in memory. The caller closes it.
        validators: a program's own, which run after the built-in ones.

    Attributes:
        name: by default two random words, or with `--lan` the host name.
        boot: changes at each start, so that a cursor from before a restart is recognised.
    """

    def __init__(
        self,
        config: Config,
        clock: Callable[[], Now] = system_clock,
        store: Store | None = None,
        validators: Iterable[Validator] = (),
    ) -> None:
        self.config = config
        self.id = secrets.token_bytes(16)
        self.boot = self.id.hex()[:12]
        self.started = clock()
        self.lag = LoopLag(time.perf_counter, time.thread_time)
        self.bus = EventBus()
        self.http_urls: list[str] = []
        self.expired_total = 0
        self._last_addresses: list[str] = []
        self._chain = default_chain(
            config.ttl_ms, read_signature(config.validator, config.validator_key_file)
        )
        self._custom = CustomValidators(validators)
        if store is None:
            store = open_store(config.ttl_ms, StoreLimits(config.records_max, config.bytes_max))
        admission = Admission(
            store, self._chain, self.bus, config.ttl_ms, lambda: self.cluster.old_peer, self._custom
        )
        # Hot path: each record reads the wall clock more than once, and rarely needs the monotonic one.
        super().__init__(store, admission, _wall_ms if clock is system_clock else lambda: clock().wall_ms)
        self.series = Values(
            store, self.bus, admission, self.wall_ms, lambda name: self.checks.takes_values(name)
        )
        self._candidates = candidates_of(store)
        self._durability = durability_of(store)
        self._clock = clock
        self._commits = None if self._durability is None else Commits(self._durability.writer)
        data_dir = config.data_dir if self._commits else None
        self._saved_peers = SavedPeers(data_dir)
        of_host = name_of_host(socket.gethostname(), config.http[1]) if config.lan else ""
        self.name = config.name or saved_name(data_dir, of_host or new_name(self.id))
        self._blob_store = BlobStore(data_dir, config.files_max)
        self._data_dir = data_dir
        self._enrolment = enrolment_of(config, data_dir, self.name, self.id.hex()[:16])
        self.cluster = ClusterService(self._cluster_config(), self.id, self, self.bus, clock)
        self.tokens = self.cluster.tokens
        if data_dir is not None:
            self.tokens.use_disk(SavedTokens(data_dir, lambda: self.cluster.security.accepted))
            self.cluster.registry.use_log(SavedRegistry(data_dir, lambda: self.cluster.security.accepted))
        registry = self.cluster.registry
        admission.alarm_part = partial(alarm_part, registry.table)
        self._spare_file = self._open_spare_file()
        index = PlanIndex()
        self.checks: Checks = Checks(registry.table, registry.write, index, store, admission, config.ttl_ms)
        self.plans = self._make_planner(index)
        self.health = self._make_health()
        self.forwarder = self._make_forwarder()
        self.cluster.on_link_up = self._saved_peers.linked.notify
        self.cluster.on_forget = self._saved_peers.forget
        self.waiters = Waiters(self.cluster, clock)
        self.files = Files(config, self._store, self._blob_store, self.cluster, self.wall_ms, self.bus.guard)
        # `Files.get` releases a file whose record is gone.
        self.clock_watch = ClockWatch(
            clock, self._store, self.admission, self.cluster, self.bus, config.ttl_ms, self.files.get
        )
        self.admission.clock_error = self.clock_watch.error_at
        self.targets = Targets(config.target, self.files)
        self.uploads = Uploads(self.files, self.admission, self.wall_ms, self.series)
        self.videos = Videos(config, self._store, self.admission, self.uploads, self.cluster, clock)

    def _open_spare_file(self) -> SpareFile | None:
        """Return the spare file, if the node has a disk, and merge what it holds."""
        if self._data_dir is None or self._durability is None:
            return None
        spare_file = SpareFile(self._data_dir, self.cluster, self._store, self._durability.writer)
        spare_file.restore(self.admission, self.wall_ms())
        return spare_file

    def _make_planner(self, index: PlanIndex) -> Planner:
        """Return the planner, with its scheduler. Call this after the registry is loaded."""
        expired = () if self._durability is None else self._durability.report.take_expired_plans()
        scheduler = Scheduler(
            self._store,
            self.bus,
            self.admission,
            self.series,
            index,
            self.checks,
            self.config.ttl_ms,
            self.wall_ms,
            expired,
        )
        self.admission.filter_incoming = scheduler.tracker.filter_incoming
        self.cluster.registry.listeners.append(scheduler.tracker.on_entries)
        return Planner(scheduler, self._store, self.admission, self.series, self.wall_ms)

    def _make_health(self) -> Health:
        registry = self.cluster.registry
        health = Health(
            self.id.hex(),
            self.name,
            registry.table,
            registry.write,
            registry.machines,
            self.cluster.reached,
            self.bus.guard.failures,
        )
        health.checks += [
            lambda: disk_finding(self._store.trouble, registry.save_error),
            lambda: clock_finding(self.clock_watch.error()),
            StoreCheck(self._store, self._clock),
        ]
        return health

    def _make_forwarder(self) -> Forwarder:
        registry = self.cluster.registry
        context = NodeContext(
            self.id.hex(),
            self.name,
            self.config.cluster,
            self._store,
            self.admission,
            self.checks,
            self.config.ttl_ms,
            registry.table,
            registry.write,
            registry.machines,
            self.health,
        )
        expired = () if self._durability is None else self._durability.report.take_last_expired()
        return Forwarder(context, url_error, expired)

    def now(self) -> Now:
        return self._clock()

    @property
    def ready(self) -> bool:
        """Whether the node listens for clients and has caught up with its peers."""
        return bool(self.http_urls) and self.cluster.ready

    @property
    def rules(self) -> str:
        """The validators and the TTL. Nodes link only if these strings are equal."""
        names = "+".join([self._chain.name, *self._custom.names])
        return f"{names} ttl={self.config.ttl_ms}ms"

    def verdict_on(self, posted: PostedRecord) -> Verdict | None:
        """Return why a post would be invalid. Nothing is stored, and no refusal is counted."""
        uncounted = Admission(self._store, self._chain, self.bus, self.config.ttl_ms)
        made = uncounted.dry_run(posted, self.wall_ms())
        return made.verdict if isinstance(made, Submission) else None

    # --- lifetime ---------------------------------------------------------------------------------------

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until `close`. Raises OSError if the peer port cannot be bound."""
        saved_clock = SavedClock(self._data_dir, self.cluster, self.clock_watch.check)
        if self._durability is not None and self._durability.report.left_out:
            self.cluster.note_left_out()
        trio.lowlevel.add_instrument(self.lag)
        try:
            async with trio.open_nursery() as nursery:
                await nursery.start(self.cluster.data_connections.run, self.files.copies)
                await nursery.start(self.cluster.run)
                nursery.start_soon(self._run_files)
                nursery.start_soon(self.videos.run)
                nursery.start_soon(self._sweep)
                nursery.start_soon(run_scheduler, self.plans.scheduler, self.cluster, self._clock)
                nursery.start_soon(self._run_monitor)
                nursery.start_soon(run_forwarder, self.forwarder, self.cluster, self.bus, self._clock)
                nursery.start_soon(self.clock_watch.run)
                nursery.start_soon(saved_clock.keep)
                if self._spare_file is not None:
                    nursery.start_soon(self._spare_file.keep, self.wall_ms)
                nursery.start_soon(self._saved_peers.keep, self.cluster.addresses)
                nursery.start_soon(self._saved_peers.keep_callers, self.cluster.has_callers)
                task_status.started()
                # `close` closes the event bus. The cluster then stops by itself, and after it the node.
                await self.cluster.finished.wait()
                nursery.cancel_scope.cancel()
        finally:
            trio.lowlevel.remove_instrument(self.lag)
            self._blob_store.close()
        await self._saved_peers.write(self._last_addresses)

    def close(self) -> None:
        """Begin the shutdown: feeds end, peers get a goodbye, and then `run` returns."""
        self._last_addresses = self.cluster.addresses()
        with self.bus.guard.catching("videos"):
            self.videos.close()
        self.bus.closed.set()

    async def _run_files(self) -> None:
        """Recover files and uploads from the disk, then run their tasks."""
        restarting = partial(self.bus.guard.restarting, "files")
        found = await restarting(lambda: trio.to_thread.run_sync(self._blob_store.open))
        async with trio.open_nursery() as nursery:
            await nursery.start(self.files.run, self.bus, [each for each in found if each[0] != UPLOAD_KIND])
            nursery.start_soon(self.targets.run)
            lookups = Lookups(self.get, self.tombstone, self.ends_at, self.series)
            rng = Random(self.cluster.node_id)
            nursery.start_soon(restarting, Announcements(self.uploads, lookups, self.config.ttl_ms, rng).run)
            # With an iterator, a restart goes on after the upload that could not be loaded.
            unfinished = (folder for kind, folder in found if kind == UPLOAD_KIND)
            await restarting(partial(self.uploads.run, unfinished))

    async def _run_monitor(self) -> None:
        if self._enrolment is not None and self._data_dir is not None:
            registry = self.cluster.registry
            monitor = Monitor(registry.table, registry.machines, self.admission, self.config.ttl_ms)
            await run_monitor(monitor, self.cluster, self._data_dir, self._clock)

    async def _sweep(self) -> None:
        while True:
            if self._durability is not None and self.clock_watch.is_in_doubt():
                self._durability.doubt_clock()
            self.health.update(self.wall_ms())
            expired = self._store.expire(self.clock_watch.check().wall_ms, SWEEP_RECORDS)
            self.bus.publish(*(RecordExpired(record) for record in expired if not is_hidden(record)))
            self.expired_total += len(expired)
            if len(expired) == SWEEP_RECORDS:
                await trio.lowlevel.checkpoint()
                continue
            end_ms = self._store.statistics().next_end_ms
            wait_s = SWEEP_S_MAX if end_ms is None else (end_ms - self.wall_ms()) / 1000
            await trio.sleep(min(max(wait_s, 0.01), SWEEP_S_MAX))

    def rekey(self) -> None:
        """Reload the cluster keys, and close links whose key was removed.

        Raises KeyFileError or OSError, and keeps the old keys, if the new ones are unusable.
        """
        self.cluster.use_keys(self.config.read_cluster_keys())

    def serving(self, urls: list[str]) -> None:
        """Note the URLs of the started HTTP server, and advertise the first. `ready` needs this call."""
        self.http_urls = urls
        self.cluster.http = urls[0] if urls else ""
        self.cluster.also_plain = self.config.http_plain and self.config.http_cert is not None

    # --- for clients ------------------------------------------------------------------------------------

    def submit(self, id: str | None, raw: str, signature: str | None) -> Submission:
        return self.admission.submit(id, raw, signature, self.wall_ms())

    def submit_many(self, posts: Sequence[PostedRecord]) -> list[Submission]:
        return self.admission.submit_many(posts, self.wall_ms())

    def retract(self, id: str, signature: str | None = None) -> Submission:
        return self.admission.retract(id, signature, self.wall_ms())

    async def wait_until_safe(self, records: Sequence[Record], *, hand_off: bool = True) -> str:
        """Wait until posted records may be acknowledged: they are in the journal, if there is one, and the
        large ones have been handed to a peer. Every protocol calls this before it reports success.

        Args:
            hand_off: False if the caller itself waits for other nodes, under the client's timeout.

        Returns:
            why the records are not on the disk, or an empty text.
        """
        if hand_off and large_among(records):
            await self.waiters.hand_off(records)  # the journal's thread writes meanwhile
        number = self.commit_number(records)
        return await self.wait_until_saved(number) if number else ""

    def commit_number(self, records: Iterable[Record]) -> int:
        """Return the number for `wait_until_saved` that covers these records; 0 if none is pending."""
        if self._durability is None:
            return 0
        return max(map(self._durability.commit_number, records), default=0)

    async def wait_until_saved(self, number: int) -> str:
        """Return "" once the commit is durable, or the reason why it is not."""
        return "" if self._commits is None else await self._commits.wait_until_saved(number)

    async def wait_for_peers(self) -> None:
        """Wait until slow peers have caught up. Call it between the batches of a large post."""
        await self.cluster.backpressure.wait_for_peers()

    @property
    def journal(self) -> JournalView | None:
        if self._durability is None:
            return None
        writer, report = self._durability.writer, self._durability.report
        set_aside = str(report.damaged_path or "")
        return JournalView(str(report.path), report.restored, writer.waiting, writer.trouble, set_aside)

    def get(self, id: str) -> Record | None:
        """Return the live record with this id, unless it is a tombstone or reserved."""
        record = self._store.get(id, self.wall_ms())
        return None if record is None or is_hidden(record) else record

    def tombstone(self, id: str) -> Record | None:
        """Return the tombstone of this id. The id is free again when it expires."""
        record = self._store.get(id, self.wall_ms())
        return record if record is not None and record.is_tombstone and not is_reserved(record) else None

    def retracted_series(self, id: str) -> SeriesNote | None:
        """Return the series of the record that was retracted under this id, if it had one."""
        note = self._store.get(note_id(id), self.wall_ms())
        return None if note is None else read_note(note.raw)

    def listing(self, after: bytes, count_max: int = 1_000) -> list[tuple[bytes, Record | None]]:
        """Return (key, record) pairs after the key `after`, in order of expiry. Hidden records are None."""
        records = self.page(after, count_max)
        return [(record.key, None if is_hidden(record) else record) for record in records]

    def living_tag(self) -> str:
        """Return a fingerprint of the live records, equal on nodes that are in sync."""
        oldest = key_bound(self.wall_ms() - self.config.ttl_ms + 1)
        living = self._store.window(oldest, b"\xff")  # b"\xff" is greater than every key
        return fingerprint(living, 0, len(living)).hex()

    def arrivals(
        self,
        seq: int,
        count_max: int,
        *,
        backwards: bool = False,
        tombstones: bool = False,
        prefix: str | tuple[str, ...] = "",
        kinds: tuple[Kind, ...] = (),
        floor_ms: int = 0,
    ) -> list[tuple[int, Record | None]]:
        """Return (sequence number, record) pairs after `seq`, in arrival order. Hidden records are None.

        `prefix`, `kinds` and `floor_ms` let the store skip records (see `storage.base.Candidates`). It may
        return others too, so the caller still filters. Fewer than `count_max` pairs mean that none is left.

        Args:
            backwards: go back from `seq` instead, newest first.
            tombstones: do not hide tombstones.
        """
        prefixes = (prefix,) if prefix and isinstance(prefix, str) else prefix or ()
        arrived = self._candidates(
            seq,
            self.wall_ms(),
            count_max,
            backwards=backwards,
            prefixes=prefixes,
            kinds=kinds,
            floor_ms=floor_ms,
        )
        leave_out = is_reserved if tombstones else is_hidden
        return [(seq, None if leave_out(record) else record) for seq, record in arrived]

    def arrivals_tag(self) -> str:
        """Return a cache validator that changes with each arrival, expiry and restart."""
        held = self._store.statistics()
        wall_ms = self.wall_ms()
        tag = f"{self.boot}-{held.seq}-{held.records}"
        # Until the sweep removes an expired record, the tag changes every millisecond.
        if held.next_end_ms is not None and held.next_end_ms <= wall_ms:
            return f"{tag}-{wall_ms}"
        return tag

    def ends_at(self, record: Record) -> int:
        return record.ends_at(self.config.ttl_ms)

    def store_statistics(self) -> StoreStatistics:
        return self._store.statistics()

    @property
    def peer_address(self) -> str:
        """The listening address for peers, as `host:port`."""
        return format_address(self.config.peer[0], self.cluster.port)

    # --- for the cluster --------------------------------------------------------------------------------

    def has(self, digest: bytes) -> bool:
        """Return whether the store has this record, or this is the `Manifest.content` of a complete file."""
        return self._store.has(digest) or self.files.is_whole(digest)

    def _cluster_config(self) -> ClusterConfig:
        c = self.config
        return ClusterConfig(
            cluster=c.cluster,
            name=self.name,
            rules=self.rules,
            host=c.peer[0],
            port=c.peer[1],
            engine=EngineConfig(
                c.ttl_ms,
                c.sync_interval_s,
                c.join,
                c.mesh_max,
                c.mesh_max * 3 // 4,
                self._saved_peers.read(),
                c.join_timeout_s,
                f"{socket.gethostname()} {c.http}" if c.http[1] else "",  # several nodes can ask for port 0
                self._saved_peers.had_callers(),
                self._enrolment,
                waits_to_be_found=c.waits_to_be_found,
            ),
            group=c.multicast,
            lan=c.lan,
            keys=c.read_cluster_keys(),
            version=VERSION,
            keeps_files=files_mode(c, self._blob_store) != "off",
            file_rate=c.file_rate,
            public_url=c.public_url,
            access=c.access,
        )
