"""The registry: the replicated table of what must last, such as the members of the cluster."""
