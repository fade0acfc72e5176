"""`dayfly up`: the process around a node, with its signals and its greeting."""
