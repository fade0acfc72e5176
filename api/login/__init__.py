"""Logging in: the pages' `/v1/session`, and the passwords of accounts."""
