"""`dayfly post`, `dayfly set` and `dayfly retract`."""

from node.cli.post.posting import post, set_value
from node.cli.post.retracting import retract

__all__ = ["post", "retract", "set_value"]
