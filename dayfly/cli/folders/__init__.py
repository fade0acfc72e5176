"""Commands that move whole folders."""
