"""The WebSocket routes, which send clients the records from `api/feeds`.

`/v1/ws` uses JSON messages. `/websocket` is for clients of the older program that Dayfly replaces.
"""
