"""`dayfly up`: the listeners, signals and greeting of a running node."""
