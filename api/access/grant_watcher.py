"""End running requests and connections when their grant ends."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

import trio

from api.access.grant import CHALLENGE, Grant
from api.errors import Problem

# Polling covers what announces nothing: expiry by a wall clock that may jump, sessions, reloaded secrets.
CHECK_EVERY_S: Final = 0.25


def ended() -> Problem:
    detail = "the token was revoked or has expired during this request, which may have taken effect"
    return Problem("auth-required", detail, {"www-authenticate": CHALLENGE})


class GrantWatcher:
    """The HTTP server runs `run`, and ties each request and WebSocket. Other servers call `tie`."""

    def __init__(self) -> None:
        # By check, so that 10,000 feeds of one token cost one lookup.
        self._scopes: dict[Callable[[], bool], set[trio.CancelScope]] = {}
        self._idle = trio.lowlevel.ParkingLot()

    @contextmanager
    def tie(self, grant: Grant, scope: trio.CancelScope) -> Iterator[None]:
        """Cancel `scope` if the grant ends during the block. The caller enters the scope itself."""
        is_valid = grant.is_valid
        if is_valid is None:
            yield
            return
        scopes = self._scopes.setdefault(is_valid, set())
        scopes.add(scope)
        self._idle.unpark_all()
        try:
            yield
        finally:
            scopes.discard(scope)
            if not scopes:
                self._scopes.pop(is_valid, None)
            if scope.cancel_called and grant.on_cut is not None:
                grant.on_cut()

    def check(self) -> None:
        for is_valid, scopes in list(self._scopes.items()):
            if not is_valid():
                for scope in scopes:
                    scope.cancel()

    async def run(self) -> None:
        while True:
            if not self._scopes:
                await self._idle.park()
            await trio.sleep(CHECK_EVERY_S)
            self.check()
