"""Deliver records to other systems, from a node or from a bridge.

    failure      the one error type, and what an HTTP status says about a retry
    sink         a `send` function, and its retries
    endpoint     an HTTP POST, for a `send` function to call
    proxy        the way to a URL
    signing      the headers of a webhook
    buckets      objects in S3 and Google Cloud Storage

A channel is a node's queue in front of an endpoint: see `api/apps/channel.py`.
Files have their own queues, in `node/apps/files/targets`. Alerts have none: see `node/apps/alerts/notify`.
"""
