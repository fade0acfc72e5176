"""The table of named tokens: the one replicated state that does not expire."""
