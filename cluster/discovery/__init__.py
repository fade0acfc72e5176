"""Find nodes on the local network by beacons: short multicast messages that say where a node is.

The package `cluster.membership` decides whether to connect to such a node.
"""
