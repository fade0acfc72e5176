"""The least that Python can do to send a line to many sockets. A node is compared with it.

  python scripts/benches/bare_fanout.py PORT

A client sends `SUB` to subscribe, a line that begins with `#` to publish it, or anything else as a ping.
"""

import selectors
import socket
import sys


def serve(port: int) -> None:
    listener = socket.create_server(("127.0.0.1", port))
    selector = selectors.DefaultSelector()
    selector.register(listener, selectors.EVENT_READ, listener)
    subscribers: list[socket.socket] = []
    while True:
        for key, _ in selector.select():
            if key.data is listener:
                client = listener.accept()[0]
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                selector.register(client, selectors.EVENT_READ, client)
            elif line := key.data.recv(4096):
                if line == b"SUB":
                    subscribers.append(key.data)
                elif line.startswith(b"#"):
                    for subscriber in subscribers:
                        subscriber.send(line)
                key.data.send(b"OK")
            else:
                selector.unregister(key.data)


if __name__ == "__main__":
    serve(int(sys.argv[1]))
