"""Connect this node with all others, and bring each new record to every node.

The class `Engine` makes all decisions: it takes an event and returns actions, such as "send this message".
`service.py` performs these actions on the network.

This package does not check or store records. The package `node` does that.
"""
