"""Feeds: the delivery of records and events to subscribed clients, under every protocol.

This code does no I/O, except in `hub`, `reader` and `fanout`.
"""
