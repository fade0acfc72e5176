"""Turn uploaded videos into qualities that every browser plays, and share this work among the nodes.

It decodes nothing itself, because ffmpeg does that in a process of its own.
Pure, except `programs`, `confine`, `leash`, `encoder`, `worker` and `videos`.
"""
