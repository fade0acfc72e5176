"""Hold a node's records in memory, and find them by id, by hash, by time or by order of arrival.

This code does no I/O. To save records on the disk, use `storage.journal`.
"""
