"""How a request reaches a node: the health of nodes, connections, TLS, and what follows a failure."""
