"""Checks: names that must report in time, until somebody retracts them (docs/contributing/decisions/0023).

A report is a plan with `expects` (`alerts.plans`). Plans expire, so the registry holds what must last:

    check/NAME   the definition, written only when it changes
    report/NAME  the newest report and the last runs, which each node derives from the plans
    rung/NAME    the last alert, written by the node that stores it. An alert is an alarm or a reminder.
    held/NAME    the newest report is a failure that a pause has held back
    output/NAME  the end of the last failure's output, if the check asks for that
    pause/NAME   the end of a pause, also for a prefix or, with an empty name, for everything

These facts race, so each has a key of its own: no report can undo a pause or a retraction. A check that has
not reported yet has only its definition, and is due as after a report at that entry's version.

Invariants:

1. For a defined name, these entries alone decide when an alert fires. No other post can disarm it.
2. A check ends only by tombstones. Only `Planner.end_check` writes them, when a client retracts the name.
3. Under a tombstone, no plan fires that was made under a definition.
4. An alert follows from the entries and its time stamp. Nodes that fire together make one record, and a node
   that has only the entry of the last alert makes that record again.
5. An alarm is never too old to be stored: its time stamp moves forward in steps.

Each question has one module:

    state           Is a check paused, late, failed or up?
    alarms          When does an alarm or a reminder fire?
    failures        When does a failure make a check failed?
    history         Which runs, senders and late periods does a check remember?
    reports         How does a node derive `report/NAME`?
    starts          How long did a run take, by its pings? Which runs have not ended?
    outputs         When is a failure's output kept, and erased?
    held_failures   What becomes of a failure during a pause?
    origins         Has only a laptop that was away raised an alert?
    future_reports  What if a wrong clock has stamped the last report?
    recovery        When is a recovery posted?
    schedule        When is the next report due?
    alert_schedule  Which time stamp does an alert get?
    messages        Which records does a check post?
    undefined       What becomes of a report that has no definition?

`entries` is the format, and `checks` reads and writes it. Nothing here does I/O or reads a clock;
`alerts.scheduling` calls it.
"""
