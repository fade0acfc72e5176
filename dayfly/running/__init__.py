"""A node's life cycle, for `dayfly up` and `run_node`: its start, listeners, reload and stop."""
