"""`/v1/series`: current values, and scheduled messages."""
