"""Decide everything that a node does in its cluster: whom to connect to, and what to send.

This code does no I/O.
`cluster/service.py` carries out the decisions.
"""
