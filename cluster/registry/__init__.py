"""The registry: the replicated table of what must last, such as the members of the cluster.

The registry (docs/contributing/decisions/0022) is replicated like the token table.
`cluster/registry/quotas.py` divides its room among the kinds of entries. `service.py` decides when a change
is appended and when all is written, and `node/data/saved_registry.py` does it.
`loss.py` judges whether peers have repaired a damaged file.
`node/apps/alerts/spare_file.py` saves what was sent while the disk is full.

A machine is watched in these steps:

1. `cluster/registry/own_entry.py` writes this machine's entry. `machines.py` matches the members with the
   nodes that run, which `cluster/membership/liveness.py` alone decides.
2. `cluster/status.py` lists an absent member among the peers, so `peers`, `doctor`, `revoke` and `rekey`
   count it.
3. `node/apps/alerts/members/monitor.py` decides when a watched member is down or back, and stores the notice.
   Only `node/apps/alerts/members/driver.py` waits.
"""
