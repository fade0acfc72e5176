"""Open and close the journal in threads, so that the node handles signals while it waits for the disk."""

import contextlib
import math
import time
from collections.abc import Callable
from pathlib import Path

import trio

from eventbus.log import Logger
from node.settings.config import Config
from node.settings.signing_keys import read_signature
from storage import (
    READ_BYTES,
    DataDir,
    JournalReport,
    JournalStore,
    RestoreListener,
    StoreLimits,
    StoreUnreadable,
    StoreUnusable,
)
from storage.data_dir import SIGNATURE_NAME, read_text, replace_file
from validator import Outcome, SignatureValidator

_log = Logger("dayfly.journal")

# Records rechecked between two points of cancellation: 8 ms with Ed25519, 0.3 s at the largest size.
CHECK_RECORDS = 100

# How long a failed start waits for the journal to close. The same as in a normal stop.
GIVE_UP_S = 4.5

PROGRESS_EVERY_S = 2.0


async def open_journal(
    config: Config,
    data_dir: Path,
    wall_ms: int,
    listener: RestoreListener | None = None,
    on_progress: Callable[[], None] = lambda: None,
) -> JournalStore:
    """Load the journal into a new store, in about ten seconds per million records.

    `on_progress` is called in another thread whenever the load has advanced, and must not raise.

    Raises:
        StoreUnusable: the directory is locked or unusable.
        KeyFileError: the validator's key file cannot be used.
    """
    signature = read_signature(config.validator, config.validator_key_file)
    limits = StoreLimits(config.records_max, config.bytes_max, config.record_memory)
    progress = RestoreProgress(data_dir, "reading the journal", on_progress)
    store = await trio.to_thread.run_sync(
        lambda: JournalStore(config.ttl_ms, limits, DataDir(data_dir), wall_ms, progress, listener),
        abandon_on_cancel=True,
    )
    _log_report(store.report, progress.seconds)
    try:
        # If the node is stopped meanwhile, wait for this thread, which then ends early. The store must not be
        # closed while the thread uses it.
        await trio.to_thread.run_sync(_keep_signature, store, signature, data_dir, wall_ms, on_progress)
        await trio.lowlevel.checkpoint_if_cancelled()
    except BaseException as error:  # also if the start is cancelled
        await close_journal(store, trio.current_time() + GIVE_UP_S)
        if isinstance(error, StoreUnreadable):
            raise StoreUnusable(f"the journal {error}") from error
        raise
    return store


def _keep_signature(
    store: JournalStore,
    signature: SignatureValidator,
    data_dir: Path,
    wall_ms: int,
    on_progress: Callable[[], None],
) -> None:
    """Recheck the saved records if `--validator` has changed.

    Raises:
        StoreUnusable: some are not valid for the new validator.
        trio.Cancelled: the node was stopped during the check.
    """
    path = data_dir / SIGNATURE_NAME
    try:
        before = read_text(path)
    except OSError:
        before = "md5"  # versions that did not write this file had no other validator
    progress = RestoreProgress(data_dir, "checking the signatures", on_progress)
    # If this node sent records with wrong signatures, other nodes would refuse them and ban this node.
    if before != signature.name and (bad := _count_bad(store, signature, wall_ms, progress)):
        raise StoreUnusable(
            f"{bad} records in {data_dir} were signed for {before!r} and are not valid for "
            f"{signature.name!r}: use the earlier --validator and keys again, or another --data-dir"
        )
    with contextlib.suppress(OSError):  # if the disk is full, the next start checks the records again
        replace_file(path, f"{signature.name}\n".encode())


def _count_bad(
    store: JournalStore, signature: SignatureValidator, wall_ms: int, progress: "RestoreProgress"
) -> int:
    bad, done, after = 0, 0, b""
    total = store.statistics().records
    while records := store.page(after, wall_ms, CHECK_RECORDS, READ_BYTES):
        progress(done, total)
        trio.from_thread.check_cancelled()
        bad += sum(signature.check(r, wall_ms).outcome is not Outcome.ACCEPT for r in records)
        done, after = done + len(records), records[-1].key
    return bad


async def close_journal(store: JournalStore, close_by_s: float) -> None:
    """Flush and close, giving up at `close_by_s` on trio's clock. Errors are logged, not raised."""
    # Giving up is safe: posts are acknowledged only once they are durable.
    with trio.CancelScope(deadline=close_by_s, shield=True) as scope:
        try:
            await trio.to_thread.run_sync(store.close, abandon_on_cancel=True)
        except OSError as error:
            _log.error(
                "the latest records could not be saved before the node stopped; check the disk",
                reason=str(error),
            )
    if scope.cancelled_caught:
        _log.error(
            "the disk does not answer; the latest records from other nodes may be lost; check the disk",
            path=str(store.report.path),
        )


class RestoreProgress:
    """An `OnProgress` that logs `event` now and then, so that users see why a start is slow."""

    def __init__(self, data_dir: Path, event: str, on_progress: Callable[[], None]) -> None:
        self._data_dir, self._event = data_dir, event
        self._on_progress = on_progress
        self._start_s = time.monotonic()
        self._logged_s = -math.inf

    @property
    def seconds(self) -> float:
        return time.monotonic() - self._start_s

    def __call__(self, done: int, total: int) -> None:
        self._on_progress()
        if done + total and self.seconds >= self._logged_s + PROGRESS_EVERY_S:
            self._logged_s = self.seconds
            _log.info(self._event, path=str(self._data_dir), done=done, total=total or None)


def _log_report(report: JournalReport, seconds: float) -> None:
    _log.info(
        "journal read",
        path=str(report.path),
        restored=report.restored,
        expired=report.expired,
        seconds=round(seconds, 2),
    )
    if report.damage:
        _log.error(
            "the journal was damaged; the node restored all readable records, but some may be missing",
            damage=report.damage,
            set_aside=str(report.damaged_path or ""),
            restored=report.restored,
        )
    if report.left_out:
        _log.error(
            "the journal has more records than the limits allow, so some were not loaded;"
            " restart the node with a larger --records-max or --bytes-max. If a client reuses the id of a"
            " missing record before that, the restart deletes the new record",
            left_out=report.left_out,
        )
