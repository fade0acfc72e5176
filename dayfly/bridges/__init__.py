"""Carry records between a cluster and other systems: lines of text, commands, webhooks, MQTT and NATS.

Bridges are clients of a node. They run in processes of their own, and a node never loads them.
"""
