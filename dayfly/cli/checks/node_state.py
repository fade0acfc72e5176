"""The import path of `NodeState` in earlier releases. The code is in `dayfly.cli.doctor.node_state`."""

from dayfly.cli.doctor.node_state import NodeState

__all__ = ["NodeState"]
