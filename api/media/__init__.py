"""The routes for videos: their jobs, their manifests and qualities, and a page that plays them.

Videos are uploaded and taken back like all other files, through `api/files`.
"""
