"""New ids for records, new names for nodes, a machine's names, sorted sets of names, and common prefixes."""
