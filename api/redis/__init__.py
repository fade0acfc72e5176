"""The Redis door: let clients of Redis publish records and subscribe to them, on a port of its own.

Pure, except `session` and `server`. There are no keys, lists or streams here.
"""
