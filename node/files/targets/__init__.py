"""Send the files that a node accepts to servers outside the cluster: the targets.

`queues` decides what is sent when, `web` talks to HTTP servers, and `buckets` to S3 and Google Cloud Storage.
Nothing here fetches or deletes a file at a target.
"""
