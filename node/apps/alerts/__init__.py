"""Alerts: scheduled messages, checks, watched machines, and forwarding to destinations.

`alerts.py` builds and runs the rules, and `application.py` gives them a real node's I/O. Each of
`plans`, `checks`, `members` and `notify` imports only those before it. `scheduling` joins plans and checks
with values, and `status` sums everything up.

A scheduled message (`plans` has the states and invariants):

1. `scheduling.planner` checks it, and stores it inside a hidden record, the *plan*.
2. On each node, `scheduling.tracker` keeps the newest plan of each name in an index, at a start also from the
   journal's expired records. `scheduling.scheduler` stores copies before the record expires.
3. When a plan is due, `plans.firing` decides from `cluster.engine.contacts` whether a renewal could still be
   unseen. If not, the node stores the message, which is the same record on all nodes.
4. Admission shows records from peers to the tracker first, and `scheduling.false_alarms` retracts the
   messages that a later post disproves.
5. `plans.records` knows which records hold a plan's text. After a retraction, tombstones replace them.

A check (`checks` has the entries and invariants):

1. A report is a plan. With it, the planner writes the check's definition into the registry, if that differs.
2. Each node derives the entry of the newest report from the plan. That entry outlasts the plan.
3. `checks.state` says whether the check is paused, late, failed or up, and `checks.alarms` when it rings.
4. While a report lies in the future, `saved_waits` keeps the time that has passed across restarts.

A watched machine: `members.monitor` decides when it is down or back, and stores the notice.

An alert that is forwarded (`notify` has the invariants). Every node runs these steps for each destination:

1. `notify.election` says which node sends.
2. `notify.backlog` has the records that were not delivered yet. `notify.open_alerts` adds a correction where
   the destination's last message differs from the state (docs/contributing/decisions/0026).
3. `notify.sender` returns a job, or a named reason to wait, such as a flood or a failure.
4. `notify.driver` makes the request through `notify.destinations`. Every failed delivery, also of a bridge or
   a file, is a `node.delivery.failure.Failure`.
5. `notify.notification_log` stores the outcome as a hidden record. While the disk is full, `spare_file` saves
   what was sent.
"""
