"""Files on one node: accept uploads, decide which files to keep, read them, and send them to outside targets.

`storage/files` keeps the bytes on the disk, and `cluster/files` moves them between nodes.
"""
