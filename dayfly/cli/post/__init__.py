"""`dayfly post`, `dayfly set` and `dayfly retract`."""

from dayfly.cli.post.posting import post, set_value
from dayfly.cli.post.retracting import retract

__all__ = ["post", "retract", "set_value"]
