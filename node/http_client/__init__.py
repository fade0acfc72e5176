"""What the Python client and the node's own requests to destinations and targets share."""
