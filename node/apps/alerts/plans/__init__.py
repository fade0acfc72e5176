"""Plans: scheduled messages, and the reports of checks (docs/contributing/decisions/0020).

A *plan* is a hidden record that holds a finished message and its due time. It has a name, and a rank among
the values of that name (`node.apps.values`). An alarm for a missing report is a plan that each report
replaces.
There is no leader: every node keeps the newest plan of each name, and fires it.

States of a name's plan. All but the first are *empty*: they have no text, and only outrank older plans.

    waiting    has `raw`; its message is still to be sent
    sent       keeps `id` and `due_at`; if it `expects` a report, the name is late
    retracted  keeps `planned`, the rank of the plan that it was
    replaced   has the rank of the post that ended the plan

    from           event                                                  to
    any            a client schedules a message or reports (`Planner`)    waiting, with a higher rank
    any            a client cancels                                       replaced
    waiting, sent  a value or a delete ranks no lower; not for a report   replaced
    waiting        this node fires it, or a peer sends its message        sent
    waiting        a tombstone arrives for the id of its message          retracted
    any            a peer sends a plan that outranks it                   the state of that plan
    any            `Lifetimes.end_ms` passes                              forgotten

Invariants:

1. A plan gives way only to one that outranks it (`order.outranks`). That order is total, so nodes that have
   seen the same plans hold the same one, in whatever order they arrived.
2. A plan's message and copies follow from its text alone. Nodes that fire together make one record.
3. An empty plan is copied until no older plan can fire, so a node that returns cannot revive one.
4. The records of a plan that can still fire are never erased (`records`).
5. Doubt delays a message but does not drop it (`firing`). Only proof retracts one as a false alarm.

A node that is cut off misses the reports, and fires. A value between a scheduled message and its due time
proves that message false. But reports leave no value, and their plans soon expire, so each plan sums them up:
from `since` to `planned`, no two posts were more than `gap` apart. In this example each report is due again
after 60 s, and all times are in seconds:

    planned  due_at  since  gap
          0      60      0    0    the first report
         40     100      0   40    in time, so `since` stays
         90     150      0   50    in time, after the longest pause so far
        200     260    200    0    late, so both start again

A node that was cut off after the first report fires at 60. The plan from 90 `disproves` that alarm: another
post followed the one at 0 by 0 + 50, which is before 60. The alarm at 150 is true, and stays: the plan from
200 shows no post before 200. For the same reason that plan cannot disprove the alarm at 60, so
`PlanIndex.evidence` also keeps the plan from 90.

`plan` is the format, `order` and `firing` are the rules, and `index` holds the plans of a node.
`alerts.scheduling` moves them through their states.
"""
