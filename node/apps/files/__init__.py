"""A node's files: uploads, which to keep, reads, and forwarding to targets.

`storage/files` keeps the blobs, and `cluster/files` moves chunks between nodes.

A file:

1. `api/apps/files` streams the upload. `uploads` reserves space, and writes and hashes the bytes.
2. When all bytes are on disk, the manifest is admitted, and travels like any record.
3. On each node, `files` follows manifests, and `copies` decides whether to fetch the file.
4. In `cluster/files`, `swarm` chooses peers and chunks, and `data_connections` fetches them. `storage/files`
   verifies them.
5. Readers stream from the disk. When the record has expired and left the journal, the blob is deleted.

A folder:

1. `dayfly/cli/folders` walks it, and maps paths to names. It sends many small files in one request.
2. `held` finds the bytes that need no upload, and `batch` stores the rest with one sync. Each file still has
   its own record and blob. `cluster/files/batches.py` fetches them in groups.
3. The index (`validator/folder_index.py`) comes last, as a hidden file. `folders` derives from it what
   `dayfly get` saves.
"""
