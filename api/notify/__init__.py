"""Notification rules over HTTP."""
