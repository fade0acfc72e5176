"""Checks: names that must report in time, until somebody retracts them (docs/decisions/0023).

A report is a plan with `expects` (`node.series`). Plans expire, so the registry holds what must last:

    check/NAME   the definition, written only when it changes
    report/NAME  the newest report and the last results, which each node derives from the plans
    rung/NAME    the last alarm or reminder, written by the node that stores it
    pause/NAME   the end of a pause, also for a prefix

These facts race, so each has a key of its own: no report can undo a pause or a retraction. The state of a
check is the first that applies of `paused`, `late`, `failed` and `up`.

Invariants:

1. For a defined name, these entries alone decide when to ring. Other plans and values cannot disarm it.
2. A check ends only by tombstones. Unless a client has asked for just that, a notice says so.
3. Under a tombstone, no plan fires that was made under a definition.
4. An alarm or a reminder follows from the entries and its time stamp. Nodes that ring together make one
   record, and a node that has only the entry `rung` makes that record again.
5. An alarm is never too old to be stored: its time stamp moves forward in steps.

A plan without a definition, as an earlier release makes it, is left to the scheduler. It is shown as a check,
and its next report defines it. So does the scheduler, if the alarm is due but paused or too old to be stored.

`entries` is the format, `schedule` computes due times, `ringing` time stamps, and `messages` the records.
`checks` follows entries and plans, and rings when the scheduler lets it.
"""
