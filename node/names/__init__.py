"""New ids for records, new names for nodes, the names of a machine, and a sorted set of names."""
