"""The intervals of idle work, which simulations of many days lengthen."""

IDLE_INTERVALS = (
    "cluster.discovery.beacon.COMPLETE_S",
    "cluster.discovery.beacon.SEARCHING_S",
    "cluster.membership.candidates.BACKOFF_S_MAX",
    "cluster.membership.peers.PING_AFTER_S",
    "cluster.membership.peers.PING_BUSY_S",
    "node.apps.alerts.scheduling.scheduler.WAIT_S_MAX",
    "tests.sim.host.SWEEP_S",
    "tests.sim.host.SYNC_INTERVAL_S",
)
