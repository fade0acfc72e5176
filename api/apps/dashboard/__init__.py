"""The dashboard at `/`. It uses only its node's public API, and loads nothing from other servers."""
