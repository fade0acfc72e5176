"""Move the chunks of files between nodes. `swarm` decides whom to ask for what, and `lines` carries it out.

Pure, except `lines`. This wing does not decide which files a node fetches. `node/files` does that.
"""
