"""Commands for current values, scheduled messages and expected reports."""
