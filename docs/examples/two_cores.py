"""Run two bare cores in one process, post to one, and read from the other.

    PYTHONPATH=. .venv/bin/python docs/examples/two_cores.py

This shows how Dayfly is built, so it uses internal modules of a checkout. A program uses `dayfly.run_node`.
"""

import hashlib
import json
import os
from collections.abc import Sequence
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

import trio
from quart import Blueprint

from api import HttpLimits, serve
from api.access.grant import Need, needs
from api.core_app import core_app
from eventbus import Event, RecordStored
from node.admission import is_hidden
from node.application import Application
from node.core import Core
from node.process.logs import logging_to_stderr
from node.settings.config import load
from node.settings.sources import gather


class WordCount(Application):
    """A toy application: it counts the words of new records, and prints the sum when the node stops."""

    part = "words"

    def __init__(self, core: Core) -> None:
        self.words = 0
        self.has_counted = trio.Event()
        core.bus.listen(self._on_events, self.part)

    def _on_events(self, events: Sequence[Event]) -> None:
        for event in events:
            if isinstance(event, RecordStored) and not is_hidden(event.record):
                self.words += len(event.record.raw.split())
                self.has_counted.set()

    def on_stopped(self) -> None:
        print("words:", self.words)


def make_blueprint(count: WordCount) -> Blueprint:
    routes = Blueprint("words", __name__)

    @routes.get("/words")
    @needs(Need.READ_EVERYTHING)
    async def words() -> dict[str, int]:
        return {"words": count.words}

    return routes


def new_core(*join: str) -> Core:
    flags = {"http": ["127.0.0.1:0"], "peer": ["127.0.0.1:0"], "multicast": ["off"], "join": list(join)}
    return Core(load(gather(flags, {}, Path(os.devnull))))


async def start(nursery: trio.Nursery, core: Core, *blueprints: Blueprint) -> None:
    app = core_app(core)
    for blueprint in blueprints:
        app.register_blueprint(blueprint)
    server = partial(serve, app, "127.0.0.1:0", HttpLimits(), shutdown=core.bus.closed.wait)
    core.serving(await nursery.start(server))
    await nursery.start(core.run)


def request(core: Core, method: str, path: str, body: str = "") -> str:
    with closing(HTTPConnection(core.http_urls[0].removeprefix("http://"))) as connection:
        connection.request(method, path, body)
        return connection.getresponse().read().decode().strip()


async def main() -> None:
    async with trio.open_nursery() as nursery:
        first = new_core()
        await start(nursery, first)
        second = new_core(first.peer_address)
        count = second.add(WordCount(second))
        await start(nursery, second, make_blueprint(count))

        text = "hello over there"
        signature = hashlib.md5(text.encode(), usedforsecurity=False).hexdigest()
        body = json.dumps({"id": "greeting", "raw": text, "signature": signature})
        print(await trio.to_thread.run_sync(request, first, "POST", "/postNewData", body))
        await count.has_counted.wait()
        print(await trio.to_thread.run_sync(request, second, "POST", "/listAllRecentData"))
        print(await trio.to_thread.run_sync(request, second, "GET", "/words"))
        first.close()
        second.close()


if __name__ == "__main__":
    with logging_to_stderr("text", "error"):
        trio.run(main)
