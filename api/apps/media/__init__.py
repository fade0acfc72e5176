"""The routes for videos: encoding jobs, streaming manifests, encoded files, and a player page.

Videos are uploaded and deleted like all other files, through `api/apps/files`.
"""
