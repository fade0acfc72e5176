"""Define the messages between nodes, and the inputs and outputs of `cluster/engine`.

This code does no I/O. `cluster/engine` decides what to send.
"""
