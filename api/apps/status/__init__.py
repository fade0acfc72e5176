"""`GET /v1/status`: whether everything is fine."""
