"""How a command finds its node and its credentials: the user's own nodes, logins and the settings."""
