"""One peer of a libtorrent swarm, for `bench.py files`. The arguments are the addresses of the earlier peers,
and then its own. It prints a line when it is ready, waits for a line, and prints one when it has the file.
"""

import importlib
import sys
import time
from pathlib import Path

lt = importlib.import_module("libtorrent")  # it has no types, and only this measurement needs it
*earlier, address = sys.argv[1:]
torrent = Path("../torrent")
if not earlier:
    files = lt.file_storage()
    files.add_file("file", Path("file").stat().st_size)
    made = lt.create_torrent(files, 1024 * 1024, lt.create_torrent.v2_only)
    lt.set_piece_hashes(made, ".")
    torrent.write_bytes(lt.bencode(made.generate()))

off = ("dht", "lsd", "upnp", "natpmp", "incoming_utp", "outgoing_utp")
session = lt.session({"listen_interfaces": f"{address}:6881", **{f"enable_{name}": False for name in off}})
parameters = lt.load_torrent_file(str(torrent))
parameters.save_path = "."
parameters.flags &= ~(lt.torrent_flags.paused | lt.torrent_flags.auto_managed)
handle = session.add_torrent(parameters)
while handle.status().state not in (lt.torrent_status.downloading, lt.torrent_status.seeding):
    time.sleep(0.05)
input("ready\n")
for peer in earlier:
    handle.connect_peer((peer, 6881))
while not handle.status().is_seeding:
    time.sleep(0.05)
handle.flush_cache()
input("complete\n")
