"""The OpenAPI document and its HTML page, which api/apps/dashboard serves. This code does no I/O."""
