"""Deliver records to other systems, from a node or from a bridge.

    sink         a `send` function, and its retries
    endpoint     an HTTP POST, for a `send` function to call
    channel      a node's queue in front of a sink
    statistics   the counters of a channel

Files have their own queues, in `node/files/targets`.
"""
