"""The import paths of earlier releases. The code is in `node.apps.alerts.notify`."""
