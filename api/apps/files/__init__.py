"""The HTTP routes for files. Storage and space accounting are in `node/apps/files`."""
