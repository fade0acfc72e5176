"""The routes for files: uploads, resumable uploads, downloads and lists.

This wing speaks HTTP. It does not touch the disk or decide what fits; `node/files` does that.
"""
