"""The HTTP API of a core without applications."""

import ast
import os
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

import pytest
import trio

from api import HttpLimits, serve
from api.core_app import core_app
from node.core import Core
from node.settings.config import load
from node.settings.sources import gather

WEBSOCKET = {
    "connection": "upgrade",
    "upgrade": "websocket",
    "sec-websocket-version": "13",
    "sec-websocket-key": "A" * 22 + "==",
}


def get(url, path, headers):
    with closing(HTTPConnection(url.removeprefix("http://"))) as connection:
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        return response.status, response.read()


@pytest.mark.parametrize("headers", [{}, WEBSOCKET], ids=["request", "WebSocket"])
async def test_an_unknown_route_is_answered_with_routes_that_exist(nursery, headers):
    app = core_app(Core(load(gather({}, {}, Path(os.devnull)))))
    (url,) = await nursery.start(
        partial(serve, app, "127.0.0.1:0", HttpLimits(), shutdown=trio.sleep_forever)
    )
    status, body = await trio.to_thread.run_sync(get, url, "/v1/unknown", headers)
    assert status == 404
    assert b"; the routes of the core are /postNewData and /listAllRecentData" in body


async def test_a_url_builder_is_compiled_at_its_first_use(monkeypatch):
    parsed, parse = [], ast.parse
    monkeypatch.setattr(ast, "parse", lambda *given: parsed.append(given) or parse(*given))
    app = core_app(Core(load(gather({}, {}, Path(os.devnull)))))
    app.add_url_rule("/own/<int:number>/<path:values>", "own", lambda **_: "")
    assert parsed == []
    async with app.test_request_context("/"):
        assert app.url_for("own", number=1, values="a b/c", page=2) == "/own/1/a%20b/c?page=2"
        count = len(parsed)
        assert app.url_for("own", number=2, values="d", page=3) == "/own/2/d?page=3"
    assert len(parsed) == count > 0
