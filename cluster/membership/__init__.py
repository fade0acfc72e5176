"""Know the nodes of the cluster, and decide which of them this node connects to.

This code does no I/O.
`cluster/links` opens the connections.
"""
