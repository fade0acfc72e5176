"""BitTorrent-style transfer of file chunks between nodes. `node/apps/files` decides which files to fetch.

This code does no I/O, except in `data_connections`.
"""
