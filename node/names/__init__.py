"""New ids for records, new names for nodes, and a sorted set of names."""
