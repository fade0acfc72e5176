"""Forward alerts to services outside the cluster, each by one living node (docs/decisions/0024).

A *rule* is an entry of the registry. The nodes that can serve it stand in line, by hidden records (`notes`):
each holds a *ticket*, and the node with the oldest ticket among those that are reached is the *sender*. After
each success it stores a *receipt*. A record waits if the rule takes it and no receipt has it, so there is no
cursor or queue to hand over.

Invariants:

1. A receipt is stored only after the service has accepted the message, and outlives the records in it. So a
   fault can repeat a message, but not lose it.
2. A node that fails, starts or wakes takes a new ticket, behind all others. It never displaces a sender.
3. A sender has one request open for each rule.
4. While a receipt may be on its way, the sender waits. That wait is bounded.

`backlog` knows what waits, `flood` limits the rate, and `message` chooses the words. `line` decides for one
rule, and `forwarder` for all. Only `driver` and `destinations` do I/O.
"""
