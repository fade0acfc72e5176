"""The node's side of the data directory, and the watch on its clock. `storage` defines the file formats.

These parts deal with a wrong clock:

1. `cluster/membership/clock_disputes.py` decides which of two nodes goes on. `node/data/saved_clock.py` saves
   the time that it needs.
2. `node/data/clock_watch.py` notices jumps, and restores the records that a wrong clock has ended or stamped
   ahead. `node/data/suspects.py` finds the true times of the latter.
   `node/data/floors_ahead.py` keeps the floors of a node that boots behind.
3. Whoever reads a stored time asks `validator/stored_time.py` whether it counts. No merge does.
4. `node/apps/alerts/checks/future_reports.py` decides which time counts for a report that a wrong clock has
   stamped.
"""
