"""The routes for files: uploads, resumable uploads, downloads and lists.

This package only handles HTTP. `node/files` accesses the disk and decides whether there is space for a file.
"""
