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

Without `--data-dir`, a node deletes a file's bytes when the file's record expires. With a data directory, it
deletes them when the record leaves the journal, usually seconds later. Until then they count against
`--files-max`.

So a wrong setting does not delete files at once. If you correct the setting and restart the node in time, the
files are available again:

- With too small a `--files-max`, they stay until they expire, and are served. New files get no room.
- With `--files off`, or too small a `--records-max` or `--bytes-max`, they stay until they expire, but are
  not served.
- With too short a `--ttl`, or a clock that is ahead, they stay for ten minutes, and beyond that while peers
  refuse the clock.

If a damaged journal has lost the records of some files, the node keeps their bytes for ten minutes. Each file
is available again as soon as a peer sends its record.
"""
