"""Decide whether a node allows a client's HTTP request. This code does no I/O.

The HTTP server asks this before it reads the request body.
"""
