"""Bring each new record to every node. A node sends the record to its peers at once (a push), or tells them
that it has the record (an announcement). A node that lacks an announced record requests it.

If a record is missing and no peer announced it, `cluster/sync` finds it.

This code does no I/O.
"""
