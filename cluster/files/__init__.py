"""Move the chunks of files between nodes. `node/files` decides which files to download.

This code does no I/O, except in `lines`. The module `swarm` plans the requests.
"""
