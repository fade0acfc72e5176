"""An import path of earlier releases."""

from node.apps.alerts.notify.notification_log import Delivered, SentState, Ticket

__all__ = ["Delivered", "SentState", "Ticket"]
