"""Give `Alerts` a real node, and run their drivers."""

from collections.abc import Sequence

import trio

from node.application import Application
from node.apps.alerts.alerts import Alerts, Environment
from node.apps.alerts.members.driver import run_monitor
from node.apps.alerts.notify.driver import run_forwarder, url_error
from node.apps.alerts.scheduling.driver import run_scheduler
from node.apps.alerts.spare_file import SpareFile
from node.apps.values.values import Values
from node.core import Core
from storage import durability_of
from validator import Record


class AlertsApplication(Application):
    part = "alerts"
    is_essential = True  # A node that ends is reported by its peers. One that cannot ring would be silent.

    def __init__(self, core: Core, values: Values) -> None:
        self._core = core
        self._spare_file: SpareFile | None = None
        registry = core.cluster.registry
        durability = durability_of(core.store)
        if core.data_dir is not None and durability is not None:
            self._spare_file = SpareFile(core.data_dir, core.cluster, core.store, durability.writer)
        environment = Environment(
            node_id=core.id.hex(),
            name=core.name,
            cluster=core.config.cluster,
            ttl_ms=core.config.ttl_ms,
            store=core.store,
            bus=core.bus,
            admission=core.admission,
            table=registry.table,
            write=registry.write,
            machines=registry.machines,
            reached=core.cluster.reached,
            now=core.now,
            wall_ms=core.wall_ms,
            clock_error=core.clock_watch.error,
            save_error=lambda: registry.save_error,
            url_error=url_error,
            expired_plans=() if durability is None else durability.report.take_expired_plans(),
            last_expired=() if durability is None else durability.report.take_last_expired(),
        )
        self.alerts = Alerts(environment, values, self._restore)
        registry.listeners.append(self.alerts.scheduler.tracker.on_entries)

    def _restore(self) -> None:
        if self._spare_file is not None:
            self._spare_file.restore(self._core.admission, self._core.wall_ms())

    async def run(self) -> None:
        core, alerts = self._core, self.alerts
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run_scheduler, alerts.scheduler, core.cluster, core.now)
            if core.enrolment is not None and core.data_dir is not None:
                nursery.start_soon(run_monitor, alerts.monitor, core.cluster, core.data_dir, core.now)
            if self._spare_file is not None:
                nursery.start_soon(self._spare_file.keep, core.wall_ms)
            await run_forwarder(alerts.forwarder, core.cluster, core.bus, core.now)

    def on_sweep(self) -> None:
        self.alerts.health.update(self._core.wall_ms())

    def take_warnings(self, records: Sequence[Record]) -> dict[bytes, str]:
        waiting = self.alerts.checks.warnings
        if not waiting:
            return {}
        return {record.digest: waiting.pop(record.digest) for record in records if record.digest in waiting}
