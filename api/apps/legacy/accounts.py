"""The legacy video site's `POST /user` and `POST /user/NAME`.

Their paths are those of the ntfy topic `user`, so they are a hook that looks at the body, and no routes.
"""

import json
import re
import secrets
from typing import Final

import msgspec
from quart import Response, request

from api.access.browser import LOGIN_BYTES_MAX
from api.access.grant import ALL, current_grant
from api.access.policy import Policy
from api.access.rules import Undecided
from api.access.sessions import Sessions, Term
from api.apps.ntfy.old_login import is_old_login
from api.errors import Problem, SiteProblem, internal
from api.http.body import client_address
from api.http.reply import json_response
from api.login.passwords import Passwords
from api.openapi.declare import JSON
from cluster.tokens.entry import KEY_BYTES, Entry
from cluster.tokens.service import TableError
from eventbus.log import Logger
from node.node import Node

_log = Logger("dayfly.api")


class SignedIn(msgspec.Struct, frozen=True):
    success: bool
    session_id: str


# Only the body tells the requests of accounts from posts to the topic `user`.
ACCOUNT_PATH: Final = re.compile(r"/user(?:/([^/]+))?/?")


def amend(policy: Policy, method: str, path: str) -> Policy:
    return policy._replace(may_log_in=True) if method == "POST" and ACCOUNT_PATH.fullmatch(path) else policy


def is_video(node: Node, id: str) -> bool:
    """Also true if there is no such file, so that the route answers 404.

    This runs before the request has a grant or a context, so it cannot use `newest_file`.
    """
    versions = map(node.files.get, node.series.file_ids(id))
    files = [node.files.get(id), next(filter(None, versions), None)]
    return all(file.manifest.type.startswith("video/") for file in files if file is not None)


class Accounts:
    def __init__(self, node: Node, sessions: Sessions, passwords: Passwords) -> None:
        self._node = node
        self._sessions = sessions
        self._passwords = passwords

    async def answer(self) -> Response | None:
        """Run before each request. None leaves it to the routes."""
        match = ACCOUNT_PATH.fullmatch(request.path) if request.method == "POST" else None
        body = await request.get_data(True, False, False) if match else b""  # cached for the route
        if match is None or not is_old_login(body):
            if isinstance(grant := current_grant(), Undecided):
                raise grant.problem
            return None
        try:
            name, password = _fields(body)
            entry = await (self._log_in(match[1], name, password) if match[1] else self._add(name, password))
            session = self._sessions.sign(self._sessions.begin(Term.VIDEO_SITE, entry.key.hex()))
        except SiteProblem:
            raise
        except Problem as problem:  # a status for which the site had no code
            number = "002" if problem.status < 500 else "004"
            raise SiteProblem(number, problem.detail, problem) from None
        except Exception as error:
            _log.error("request failed", path="/user", error=type(error).__name__)
            raise SiteProblem("004", internal(error).detail) from None
        response = json_response(SignedIn(True, session), {"content-type": JSON, "cache-control": "no-store"})
        response.status_code = 200 if match[1] else 201
        return response

    async def _log_in(self, in_path: str, name: str, password: str) -> Entry:
        if in_path != name:
            raise SiteProblem("002", "the name in the path is not the user_name in the body")
        entry = await self._passwords.check(name, password, client_address(request.scope))
        if entry is None:
            raise SiteProblem("002", "the user or password is wrong")
        return entry

    async def _add(self, name: str, password: str) -> Entry:
        node = self._node
        if not current_grant().is_admin:
            detail = "only the administrator's token can add an account; nothing was stored"
            raise SiteProblem("002", detail)
        hashed = await self._passwords.hash(password)
        if self._passwords.accounts(name):  # the same request again, as after 003, is no conflict
            entry = await self._passwords.check(name, password, client_address(request.scope))
            if entry is None:
                raise SiteProblem("001", "this name has another password; first run `dayfly token revoke`")
        else:
            key, now_ms = secrets.token_bytes(KEY_BYTES), node.wall_ms()
            try:
                entry = Entry(
                    key, name, ALL, ALL, created_ms=now_ms, added_on=node.name, password_hash=hashed
                )
            except ValueError:
                raise SiteProblem("001", "user_name needs 1 to 64 printable characters") from None
        try:
            confirmation = await node.tokens.add(entry)
        except TableError as error:
            raise SiteProblem("003", str(error)) from None
        if confirmation.has_disk and not confirmation.saved:
            raise SiteProblem("003", "no disk has saved the account yet; send the request again")
        return entry


def _fields(body: bytes) -> tuple[str, str]:
    """Errors quote no value."""
    try:
        sent = json.loads(body) if len(body) <= LOGIN_BYTES_MAX else {}
        fields = {key.lower(): value for key, value in sent.items()}
        name, password = fields["user_name"], fields["pwd"]
        if name.encode() and password.encode() and "/" not in name and name == name.strip():
            return name, password
    except ValueError, KeyError, AttributeError, RecursionError:
        pass
    raise SiteProblem(
        "001",
        f"the login of the old video site is JSON of at most {LOGIN_BYTES_MAX} bytes with the texts user_name"
        " (no slash, no outer spaces) and pwd; nothing was stored",
    )
