"""The installed versions of the libraries whose private methods our server overrides."""

import inspect
from importlib.metadata import version

import pytest
from hypercorn.protocol.h11 import H11Protocol
from hypercorn.protocol.http_stream import HTTPStream
from hypercorn.protocol.ws_stream import WSStream
from hypercorn.trio.task_group import TaskGroup
from quart_trio.asgi import TrioASGIHTTPConnection

from api.http.body import LeanHTTP
from api.http.exchange import ConnectionTasks, GuardedHTTPStream, GuardedWSStream
from api.http.http1 import GuardedH11


@pytest.mark.parametrize(
    ("name", "release"),
    [
        ("hypercorn", "0.18.0"),
        ("h11", "0.16."),
        ("quart", "0.23."),
        ("quart-trio", "0.13."),
    ],
)
def test_the_bases_are_the_pinned_releases(name: str, release: str) -> None:
    """If this test fails, read the source of the new version before you change the list."""
    assert version(name).startswith(release)


@pytest.mark.parametrize(
    ("base", "subclass", "names"),
    [
        (
            H11Protocol,
            GuardedH11,
            ["_handle_events", "_create_stream", "_check_protocol", "stream_send"],
        ),
        (HTTPStream, GuardedHTTPStream, ["app_send"]),
        (WSStream, GuardedWSStream, ["app_send", "handle", "_handle_events", "_send_pings"]),
        (TaskGroup, ConnectionTasks, ["spawn_app"]),
        (TrioASGIHTTPConnection, LeanHTTP, ["__call__", "_send_response"]),
    ],
)
def test_every_override_replaces_something(base: type, subclass: type, names: list[str]) -> None:
    """If a library renames a method, our version of it would never be called, and nobody would notice."""
    for name in names:
        assert name in vars(subclass)
        theirs, ours = getattr(base, name), getattr(subclass, name)
        assert list(inspect.signature(theirs).parameters) == list(inspect.signature(ours).parameters)


@pytest.mark.parametrize(
    ("base", "names"),
    [
        (H11Protocol, ["_close_stream", "_maybe_recycle", "_send_h11_event"]),
        (WSStream, ["_send_error_response", "_send_wsproto_event"]),
        (TrioASGIHTTPConnection, ["_create_request_from_scope"]),
    ],
)
def test_what_the_subclasses_call_still_exists(base: type, names: list[str]) -> None:
    """The private methods that our server calls still exist in the libraries."""
    for name in names:
        assert callable(getattr(base, name))
