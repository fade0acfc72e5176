"""The bodies of the HTTP API. The node writes them and its clients read them, so they lie below both."""
