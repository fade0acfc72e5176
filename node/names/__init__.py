"""New ids for records, new names for nodes, a machine's names, shortened paths, sorted sets, prefixes."""
