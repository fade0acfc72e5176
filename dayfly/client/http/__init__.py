"""How a request reaches a node.

`health`, `resolver` and `policy` choose the node. `pool`, `patient_socket` and `trust` make its connections.
`encoding` makes paths and queries, and `log` reports.
"""
