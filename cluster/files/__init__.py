"""Move the chunks of files between nodes. `swarm` plans the requests, and `lines` does the network I/O.

Pure, except `lines`. This package does not decide which files a node fetches. `node/files` does that.
"""
