"""Manage a node's files: accept uploads, choose which to keep, read them, and copy them to external servers.

`storage/files` keeps the bytes on the disk, and `cluster/files` moves them between nodes.
"""
