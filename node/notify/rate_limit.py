"""An import path of earlier releases."""

from node.apps.alerts.notify.rate_limit import OTHERS, category_for

__all__ = ["OTHERS", "category_for"]
