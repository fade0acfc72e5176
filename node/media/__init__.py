"""Convert uploaded videos so that every browser can play them, and share this work among the nodes.

ffmpeg does all decoding, in a separate process.
This code does no I/O, except in `programs`, `confine`, `leash`, `encoder`, `worker` and `videos`.
"""
