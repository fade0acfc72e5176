"""Redis Pub/Sub on a separate port. Keys, lists, streams and the rest of Redis are not supported.

This code does no I/O, except in `session` and `server`.
"""
