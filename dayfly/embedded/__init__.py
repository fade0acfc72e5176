"""`run_node`, which runs a node inside another program, and the types that a validator needs.

The package `dayfly` exports the names in `__all__`. Importing them does not load the server.
"""

from dayfly.embedded.running_node import RunningNode, run_node
from validator import ACCEPT, Outcome, Validator, Verdict
from validator import Record as StoredRecord  # `dayfly.Record` is the record that a client receives

__all__ = ["ACCEPT", "Outcome", "RunningNode", "StoredRecord", "Validator", "Verdict", "run_node"]
