"""A private chat for the machines of a local network. It needs no server, and shows who is online.

    dayfly keygen -o chat.key  # once; copy the file to each machine
    python docs/examples/chat.py chat.key alice

Ctrl-C, SIGTERM and the end of the input stop it. docs/embedding.md explains it.
"""

import secrets
import signal
import sys
from contextlib import suppress
from threading import Thread

from dayfly import Client, Watch, run_node


def show(client: Client, watch: Watch, name: str) -> None:
    """Print each message, and who is online whenever that changes, until the watch is closed."""
    shown: list[str] = []
    with suppress(StopIteration):
        while True:
            peers = client.show("/v1/peers")["peers"]
            online = sorted([name, *(p["name"] for p in peers if p["state"] not in ("stopped", "lost"))])
            if online != shown:
                print("online:", ", ".join(shown := online), flush=True)
            if record := watch.next(timeout_s=1):
                print("".join(filter(str.isprintable, record.raw)), flush=True)  # no escape sequences


def main(key_file: str, name: str) -> None:
    """Run a node, and post each line of the input."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # It now acts like Ctrl-C.
    token = secrets.token_urlsafe()
    # The key keeps other machines out. These settings keep out the other users of this one.
    closed = {"private": True, "write_token": token, "http": "127.0.0.1:0"}
    node = run_node(lan=True, cluster="chat", key_file=key_file, name=name, forget_on_stop=True, **closed)
    with suppress(KeyboardInterrupt), node, Client(node.url, token=token) as client:
        watch = client.watch(prefix="chat/", since="1h")
        reader = Thread(target=show, args=(client, watch, name))
        reader.start()
        try:
            for line in sys.stdin:
                reach = client.post(f"{name}: {line.strip()}", prefix="chat/", wait=2).reach
                if reach and reach.ok < 2:
                    print("(nobody else has this yet; it is lost if you leave now)", flush=True)
        finally:
            watch.close()  # Otherwise the reader would wait for the node to return.
            reader.join()


if __name__ == "__main__":
    main(*sys.argv[1:])
