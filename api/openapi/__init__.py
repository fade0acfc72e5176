"""The OpenAPI document and its HTML page, which api/dashboard/reference.py serves. This code does no I/O."""
