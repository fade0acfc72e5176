"""Forward accepted files to *targets*: HTTP servers (`web`) and S3 or GCS buckets (`buckets`).

Nothing here fetches or deletes a file at a target.
"""
