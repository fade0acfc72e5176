"""The command `dayfly`. Only `dayfly/__main__.py` and scripts import this package.

A command is imported when it is used (`commands.py`). But `dayfly --help` loads all of them, so they import
slow modules (trio, rich, cryptography, the server) inside functions. `tests/dayfly/cli/test_imports.py`
checks this.
"""
