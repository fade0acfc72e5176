"""The values, checks and plans of a test's host, wired as `Node` wires them."""

from functools import partial

from cluster.registry.table import RegistryTable
from node.checks.checks import Checks
from node.members.alarm_parts import alarm_part
from node.plans.index import PlanIndex
from node.scheduling.planner import Planner
from node.scheduling.scheduler import Scheduler
from node.series.values import Values


def add_scheduling(host, wall_ms, expired=(), table=None, write=lambda entries: None):
    """Give `host` its `values`, `checks`, `scheduler` and `plans`. Without `table`, no check is defined."""
    store, bus, admission, ttl_ms = host.store, host.bus, host.admission, host.ttl_ms
    index = PlanIndex()
    table = RegistryTable() if table is None else table
    admission.alarm_part = partial(alarm_part, table)
    checks = Checks(table, write, index, store, admission, ttl_ms)
    host.values = Values(store, bus, admission, wall_ms, checks.takes_values)
    host.scheduler = Scheduler(store, bus, admission, host.values, index, checks, ttl_ms, wall_ms, expired)
    admission.filter_incoming = host.scheduler.tracker.filter_incoming
    host.plans = Planner(host.scheduler, store, admission, host.values, wall_ms)
    host.checks = checks
