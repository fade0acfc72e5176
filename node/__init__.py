"""One Dayfly node. Start with `core`; `node` adds the applications to it, and the package `api` serves it."""
