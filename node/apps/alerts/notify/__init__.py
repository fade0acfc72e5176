"""Forward alerts to services outside the cluster, each by one living node (docs/contributing/decisions/0024).

A *rule* is the registry's entry for one destination. The nodes that can serve it stand in line: each holds a
*ticket*, and the node with the oldest ticket is the *sender*. After each success it stores a `Delivered`
entry. Tickets and `Delivered` entries are hidden records, which spread like all others. A record waits if the
rule takes it and no `Delivered` has it, so there is no cursor or queue to hand over.

Invariants:

1. A `Delivered` is stored only after the service has accepted the message, and outlives the records in it. So
   a fault can repeat a message, but not lose it. One of several recipients is enough for that.
2. A node that fails, starts or wakes takes a new ticket, behind all others. It displaces no sender,
   except to finish a request that is still open.
3. A sender has one request open for each rule, and at most one retry for `late_recipients`.
4. While a `Delivered` may be on its way, the sender waits. That wait is bounded.
5. A destination's last message about a check or a machine comes to agree with its state (`open_alerts`).

Every node runs these stages for each rule:

    who sends       election           the line, and what happens when the sender dies
    when            rate_limit         how many requests may go
                    daily_limit        which of them ntfy.sh still takes today
                    retry              how long to wait after a failure
                    settling           how long to wait for `Delivered` entries that are on their way
                    relinking          how long alarms wait for links, after a time without a way out
                    turns              how many Apprise processes of all rules fit into the memory
    what            cursor             how far the store has been read
                    backlog            the records that wait
                    open_alerts        waiting corrections, where `current_states` and `last_sent` differ
                    jobs               which of them go into the next request; `message` has the words
                    delay_notes        what a late message says of its delay
                    cut_off            one message for all, if most machines go missing at once
                    late_recipients    what some recipients of a URL still lack; `recipients` finds them
    what was sent   notification_log   tickets and `Delivered` entries
                    last_sent          the last message about each check and machine
                    concurrent_sends   the messages of two senders whose order is unknown

`RuleSender._decide` in `sender` puts them in order. It returns a job, or one of the `reasons` not to send.
`RuleSender._held` has all reasons for which single items wait while others go.
`forwarder` runs the senders of all rules. Only `driver` and `destinations` do I/O.
"""
