"""The name of `dayfly.cli.doctor` in earlier releases."""
