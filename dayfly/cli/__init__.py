"""The command `dayfly`. Only `dayfly/__main__.py` and scripts import this package.

Even `dayfly --help` loads every module that defines a command, so those import slow modules (trio, rich,
cryptography, the server) inside functions. `tests/dayfly/cli/test_imports.py` checks this.
"""
