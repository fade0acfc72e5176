"""Watches of records and values: their streams, their start, and their state files."""
