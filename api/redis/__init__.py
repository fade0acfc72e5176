"""Let Redis clients publish records and subscribe to them (Redis Pub/Sub), on a separate port.

Other features of Redis, such as keys, lists and streams, are not supported.
This code does no I/O, except in `session` and `server`.
"""
