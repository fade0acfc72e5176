"""Send each new record of a node to the subscribed clients.

This code does no I/O, except in `hub`. The HTTP and WebSocket connections are handled in api/routes and
api/websockets.
"""
