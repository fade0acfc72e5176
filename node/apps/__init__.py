"""The applications on top of the core. `node/application.py` has their interface."""
