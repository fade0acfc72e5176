"""Read the cluster key, the secret that all nodes of a cluster share. Make TLS certificates from it, so that
nodes can prove that they have the key.

This code does no I/O.
`cluster/links` has the TLS connections that use the certificates.
"""
