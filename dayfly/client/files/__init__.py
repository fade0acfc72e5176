"""Files: `upload` and `download` move one, `batches` sends many, and `folders` has a folder's index."""
