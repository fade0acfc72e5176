"""What a node does with plans and checks. It joins `alerts.plans`, `alerts.checks` and `node.apps.values`.

    planner       turns the requests of clients into plans; `plan_errors` has its reasons to refuse one
    repeats       recognises a request that a client sends again
    tracker       follows records and entries, and moves each plan through its states
    false_alarms  finds and retracts the messages that a later post has disproved
    scheduler     acts on time: it fires, copies and erases

Only `driver` waits or reads a clock.
"""
