"""Let Redis clients publish records and subscribe to them (Redis Pub/Sub), on a separate port.

Pure, except `session` and `server`. There are no keys, lists or streams here.
"""
