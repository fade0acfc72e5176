"""Transcode uploaded videos for browsers, and share that work among the nodes.

ffmpeg does all decoding, in a separate process.
This code does no I/O, except in `programs`, `confine`, `process`, `encoder`, `worker` and `videos`.

1. `job_index` groups the hidden records under `.media/` by job. `jobs` decides what this node does with them.
   `driver` polls it, also in the simulator.
2. `worker` posts a claim, which is a record. `encoder` runs ffmpeg on the tracks that `probe` finds, with
   arguments from `plan`.
3. Each rendition becomes a file with a hidden id. A last record describes them.
4. From that record, any node writes the `manifests` for players.
"""
