"""Uploads, downloads, batches of files, and the indexes of folders."""
