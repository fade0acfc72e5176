"""Series of records: current values, and plans for later."""
