"""`/v1/series`: current values, and messages for later."""
