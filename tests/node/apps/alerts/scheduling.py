"""Values and alerts for a test's host, from the constructors that `Node` calls."""

from types import SimpleNamespace

from cluster.engine.unsent import Unsent
from cluster.protocol.engine_io import Now
from cluster.registry.table import RegistryTable
from node.apps.alerts.alerts import Alerts, Environment
from node.apps.values.values import Values


def add_scheduling(host, wall_ms, expired=(), **environment):
    """Give `host` its `values` and `alerts`. By default it has no cluster, so that no check is defined."""
    alone = {
        "node_id": "",
        "name": "",
        "table": RegistryTable(),
        "write": lambda entries: None,
        "listen_to_registry": lambda listener, part: None,
        "machines": SimpleNamespace(own_id=""),
        "unsent": Unsent((), host.ttl_ms, lambda: False),
        "reached": tuple,
        "now": lambda: Now(0.0, wall_ms()),
    }
    env = Environment(
        cluster="home",
        ttl_ms=host.ttl_ms,
        store=host.store,
        bus=host.bus,
        admission=host.admission,
        wall_ms=wall_ms,
        clock_error=lambda: host.admission.clock_error(wall_ms()),
        save_error=lambda: "",
        url_error=lambda url: "",
        expired_plans=expired,
        **alone | environment,
    )
    host.values = Values(host.store, host.bus, host.admission, wall_ms, host.ttl_ms)
    host.alerts = alerts = Alerts(env, host.values)
    host.checks, host.scheduler, host.plans = alerts.checks, alerts.scheduler, alerts.plans
