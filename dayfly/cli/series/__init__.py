"""Commands for current values, messages for later and expected reports."""
