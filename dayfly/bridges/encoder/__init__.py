"""`dayfly encoder`: take jobs from RabbitMQ, have the cluster encode them, and answer in a queue.

    broker        the queues; gives each message a thread, and publishes its outcome
    pace          decides when to take another message, and when to renew one
    job           the steps from a message to its outcome
    intake        copies an object from the input bucket to the cluster
    disk_budget   decides when the cluster has disk space for a video, and retracts finished ones
    output        copies an encoded video from the cluster to the output bucket
    messages      the formats, which docs/reference/legacy.md describes

The command saves nothing. The broker keeps a message until its result is confirmed, and each step can be
repeated: a message that comes again finds its file in the cluster, and its output in the bucket. So a
restart, a lost connection and a second command on the same queue need no handling of their own.

An error makes a message wait, unless it is a `DeadLetter`.
"""
